//! Where AWS credentials come from, by the JAAS options of Amazon's `aws-msk-iam-auth`, and when
//! they are renewed. reqsign implements the providers.

use std::sync::Arc;
use std::time::Duration;

use reqsign_aws_v4::{
    AssumeRoleCredentialProvider, AssumeRoleWithWebIdentityCredentialProvider, Credential,
    DefaultCredentialProvider, ECSCredentialProvider, EnvCredentialProvider,
    IMDSv2CredentialProvider, RequestSigner, StaticCredentialProvider,
};
use reqsign_core::{Context, Error, ProvideCredential, ProvideCredentialDyn, Signer};
use tarn_types::now_ms;

use super::context::{Files, context};
use crate::sasl::cache::Cache;
use crate::sasl::rules::AWS_ENVIRONMENT;
use crate::sasl::{LoginRules, jaas};
use crate::{InvalidKey, Properties, Secret};

/// Key id, secret key and session token: Tarn's options, and Amazon's for assuming a role.
const KEYS: [[&str; 3]; 2] = [
    ["awsAccessKeyId", "awsSecretAccessKey", "awsSessionToken"],
    [
        "awsRoleAccessKeyId",
        "awsRoleSecretAccessKey",
        "awsRoleSessionToken",
    ],
];
pub(super) const REGION: &str = "awsRegion";
const PROFILE: &str = "awsProfileName";
const ROLE: &str = "awsRoleArn";
const SESSION: &str = "awsRoleSessionName";
const EXTERNAL_ID: &str = "awsRoleExternalId";
const STS_REGION: &str = "awsStsRegion";
const OTHERS: [&str; 6] = [REGION, PROFILE, ROLE, SESSION, EXTERNAL_ID, STS_REGION];
const IGNORED: [&str; 4] = [
    "awsAddDefaultProviders",
    "awsDebugCreds",
    "awsMaxBackOffTimeMs",
    "awsMaxRetries",
];

/// Minimum time between two lookups, and the maximum wait for one while the old credentials last.
const PAUSE: Duration = Duration::from_secs(1);
/// Credentials that expire sooner than this are not reused.
const EXPIRY_MARGIN_MS: i64 = 10_000;

type Provider = Box<dyn ProvideCredentialDyn<Credential = Credential>>;

struct Fetched {
    credential: Credential,
    renew_at_ms: i64,
    expires_at_ms: i64,
}

/// One provider of credentials. Unlike Amazon's default chain, it has no fallback.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AwsSource {
    /// `AWS_ACCESS_KEY_ID` and `AWS_SECRET_ACCESS_KEY`.
    Environment,
    /// The profile of `AWS_PROFILE`, or the default one.
    Profile,
    /// `AWS_WEB_IDENTITY_TOKEN_FILE` and `AWS_ROLE_ARN`, as on EKS.
    WebIdentity,
    /// The endpoint of ECS or EKS Pod Identity.
    Container,
    /// The instance metadata service of EC2.
    Instance,
}

/// The keys that sign a request.
#[derive(Clone, Debug)]
pub struct AwsKeys {
    /// The access key id.
    pub key_id: String,
    /// The secret access key.
    pub secret_key: Secret,
    /// The session token of temporary keys.
    pub token: Option<Secret>,
}

/// Credentials that are renewed before they expire.
pub struct AwsCredentials {
    /// `None`: the options decide.
    source: Option<AwsSource>,
    options: Arc<Properties>,
    cache: Cache<Fetched>,
}

impl AwsCredentials {
    /// Checks the options. Does no I/O.
    pub(super) fn new(options: &Properties, rules: &LoginRules) -> Result<Self, InvalidKey> {
        let known = [KEYS.as_flattened(), &OTHERS[..]].concat();
        if options
            .iter()
            .any(|(name, _)| !known.contains(&name) && !IGNORED.contains(&name))
        {
            let known = known.join(", ");
            return Err(jaas::invalid(format!(
                "unknown option; the supported options are {known}"
            )));
        }
        let has_key_option = KEYS
            .as_flattened()
            .iter()
            .any(|name| options.get(name).is_some());
        if given_keys(options).is_none() && rules.is_console {
            return Err(jaas::invalid(
                "the console cannot use the AWS credentials of a broker; set both awsAccessKeyId \
                 and awsSecretAccessKey, or use the command line",
            ));
        }
        if given_keys(options).is_none() && (has_key_option || !rules.aws_environment) {
            return Err(jaas::invalid(format!(
                "AWS_MSK_IAM has no credentials; set both awsAccessKeyId and awsSecretAccessKey, \
                 or, to use the broker's credentials, omit both and set {AWS_ENVIRONMENT}=true in \
                 each broker's config file"
            )));
        }
        Ok(AwsCredentials {
            source: None,
            options: Arc::new(options.clone()),
            cache: Cache::new(),
        })
    }

    /// The credentials of one provider. Does no I/O.
    pub fn of(source: AwsSource) -> AwsCredentials {
        AwsCredentials {
            source: Some(source),
            options: Arc::default(),
            cache: Cache::new(),
        }
    }

    /// The current keys for a service in `region`.
    pub async fn keys(&self, region: &str) -> Result<AwsKeys, String> {
        let credential = self.current(region).await?;
        Ok(AwsKeys {
            key_id: credential.access_key_id.clone(),
            secret_key: Secret::new(&credential.secret_access_key),
            token: credential.session_token.as_ref().map(Secret::new),
        })
    }

    /// Credentials for a cluster in `region`. While the provider fails, the last ones are used
    /// until they expire.
    pub(super) async fn current(&self, region: &str) -> Result<Credential, String> {
        let (source, options, region) = (self.source, self.options.clone(), region.to_owned());
        let renewal = self.cache.renew(PAUSE, move || {
            let fetched =
                tokio::runtime::Handle::current().block_on(fetch(source, &options, &region));
            fetched.map_err(|error| format!("no AWS credentials: {error}"))
        });
        let known = self.cache.get();
        let fetched = match known.filter(|it| now_ms() + EXPIRY_MARGIN_MS < it.expires_at_ms) {
            Some(known) if now_ms() < known.renew_at_ms => known,
            Some(known) => match tokio::time::timeout(PAUSE, renewal).await {
                Ok(Ok(new)) => new,
                _ => known,
            },
            None => renewal.await?,
        };
        Ok(fetched.credential.clone())
    }
}

fn fixed(key_id: &str, secret_key: &str, token: Option<&str>) -> StaticCredentialProvider {
    let provider = StaticCredentialProvider::new(key_id, secret_key);
    match token {
        Some(token) => provider.with_session_token(token),
        None => provider,
    }
}

fn given_keys(options: &Properties) -> Option<StaticCredentialProvider> {
    KEYS.into_iter().find_map(|names| {
        let [key_id, secret_key, token] = names.map(|name| options.get(name));
        Some(fixed(key_id?, secret_key?, token))
    })
}

fn provider(source: AwsSource, options: &Properties, sts_region: &str) -> Provider {
    match source {
        AwsSource::Environment => Box::new(EnvCredentialProvider::new()),
        AwsSource::Profile => {
            let profiles = DefaultCredentialProvider::builder()
                .no_env()
                .no_web_identity();
            let profiles = profiles.no_process().no_ecs().no_imds();
            match options.get(PROFILE) {
                Some(name) => Box::new(profiles.with_profile(name).build()),
                None => Box::new(profiles.build()),
            }
        }
        AwsSource::WebIdentity => Box::new(
            AssumeRoleWithWebIdentityCredentialProvider::new()
                .with_region(sts_region.to_owned())
                .with_regional_sts_endpoint(),
        ),
        AwsSource::Container => Box::new(ECSCredentialProvider::new()),
        AwsSource::Instance => Box::new(IMDSv2CredentialProvider::new()),
    }
}

/// The providers to try, in the order of Amazon's Java SDK.
fn chain(options: &Properties, sts_region: &str) -> Vec<Provider> {
    use AwsSource::{Container, Environment, Instance, Profile, WebIdentity};
    if let Some(keys) = given_keys(options) {
        return vec![Box::new(keys)];
    }
    let sources: &[AwsSource] = match options.get(PROFILE) {
        Some(_) => &[Profile],
        None => &[Environment, WebIdentity, Profile, Container, Instance],
    };
    Vec::from_iter(sources.iter().map(|it| provider(*it, options, sts_region)))
}

/// The credentials of one provider, if it has any. `files` are those of the `context`.
async fn ask(
    provider: Provider,
    context: &Context,
    files: &Files,
) -> Result<Option<Credential>, Error> {
    let found = provider.provide_credential_dyn(context).await;
    files.check_sizes()?;
    found
}

/// A provider that is configured and fails ends the search: the next one is another identity.
async fn first_of(
    providers: Vec<Provider>,
    context: &Context,
    files: &Files,
) -> Result<Credential, Error> {
    for provider in providers {
        if let Some(credential) = ask(provider, context, files).await? {
            return Ok(credential);
        }
    }
    Err(Error::config_invalid(format!(
        "none found in the profile set by {PROFILE} or, if that option is not set, in the default \
         provider chain"
    )))
}

/// Blocks.
async fn fetch(
    source: Option<AwsSource>,
    options: &Properties,
    cluster_region: &str,
) -> Result<Fetched, Error> {
    let files = Arc::new(Files::default());
    let context = context(files.clone());
    let own_region = context.env_var("AWS_REGION");
    let region = options
        .get(STS_REGION)
        .or(own_region.as_deref())
        .unwrap_or(cluster_region);
    let mut credential = match source {
        None => first_of(chain(options, region), &context, &files).await?,
        Some(source) => {
            let provider = provider(source, options, region);
            let found = ask(provider, &context, &files).await?;
            found.ok_or_else(|| Error::config_invalid("the configured provider has none"))?
        }
    };
    if let Some(arn) = options.get(ROLE) {
        let token = credential.session_token.as_deref();
        let caller = fixed(
            &credential.access_key_id,
            &credential.secret_access_key,
            token,
        );
        let signer = Signer::new(context.clone(), caller, RequestSigner::new("sts", region));
        // Amazon's default, which trust policies may name.
        let session = options.get(SESSION).unwrap_or("aws-msk-iam-auth");
        let mut role = AssumeRoleCredentialProvider::new(arn.to_owned(), signer)
            .with_role_session_name(session.to_owned())
            .with_region(region.to_owned())
            .with_regional_sts_endpoint();
        if let Some(id) = options.get(EXTERNAL_ID) {
            role = role.with_external_id(id.to_owned());
        }
        let assumed = role.provide_credential(&context).await?;
        credential = assumed.ok_or_else(|| Error::unexpected("STS returned none"))?;
    }
    let expires_at_ms = credential.expires_in.map(|at| at.as_second() * 1000);
    Ok(Fetched {
        credential,
        // Keys without an expiry may be rotated in their file at any time.
        renew_at_ms: expires_at_ms.map_or(0, |at| at.midpoint(now_ms())),
        expires_at_ms: expires_at_ms.unwrap_or(i64::MAX),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    /// With keys in the options, no provider that does I/O is in the chain.
    #[tokio::test]
    async fn credentials_are_reused_until_they_expire() {
        let options = KEYS[0].into_iter().zip(["NEW", "secret"]).collect();
        let mut cases = Vec::new();
        for (renew_at_ms, expires_at_ms, expected) in
            [(i64::MAX, i64::MAX, ""), (i64::MAX, 0, "NEW")]
        {
            let credentials = AwsCredentials::new(&options, &LoginRules::default()).unwrap();
            let old = Fetched {
                credential: Credential::default(),
                renew_at_ms,
                expires_at_ms,
            };
            credentials.cache.renew(PAUSE, || Ok(old)).await.unwrap();
            cases.push((credentials, expected));
        }
        tokio::time::sleep(PAUSE).await;
        for (credentials, expected) in cases {
            assert_eq!(
                credentials
                    .current("eu-west-1")
                    .await
                    .unwrap()
                    .access_key_id,
                expected
            );
        }
    }
}
