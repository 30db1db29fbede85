//! The HTTP API: paths, request parsing and the session cookie.

use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use axum::extract::{FromRequest, FromRequestParts, Path, Request, State};
use axum::http::request::Parts;
use axum::http::{HeaderMap, header};
use axum::middleware::{self, Next};
use axum::response::{IntoResponse, Response};
use axum::routing::{get, post};
use axum::{Extension, Router};
use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};
use tarn_admin::check::CheckOptions;
use tarn_admin::{Action, Admin, EVENT_KINDS, Events, HistoryQuery, TopicChange, Topics};
use tarn_server::ConsoleSettings;

use crate::action::ActionRequest;
use crate::audit::{self, ReportQuery, SamplesQuery};
use crate::command::command;
use crate::error::{ApiError, ApiResult, Json, Kind, within};
use crate::failback::Failbacks;
use crate::jobs::{Jobs, Log};
use crate::json::{Page, first};
use crate::plan::Plan;
use crate::sessions::{Credentials, Session, Sessions};
use crate::status::Snapshot;
use crate::{assets, configure, guard, reports, visibility};

const BODY_BYTES_MAX: usize = 256 << 10;
/// Less than the lifetime of a connection, so that the caller gets an error.
const REQUEST_TIME_MAX: Duration = Duration::from_secs(50);
const EVENTS_DEFAULT: usize = 100;
const EVENTS_MAX: usize = 1_000;
const SOURCE_TOPICS_MAX: usize = 10_000;
/// How long the brokers get to report their state.
const CLUSTER_WAIT: Duration = Duration::from_secs(10);

pub(crate) struct App {
    settings: ConsoleSettings,
    cluster_id: String,
    sessions: Sessions,
    failbacks: Failbacks,
    pub(crate) jobs: Jobs,
}

type Shared = State<Arc<App>>;

pub(crate) fn router(app: Arc<App>) -> Router {
    let api = Router::new()
        .route("/session", get(session).post(log_in).delete(log_out))
        .route("/cluster", get(cluster))
        .route("/mirrors", get(mirrors))
        .route("/mirrors/{mirror}/topics", get(topics))
        .route("/mirrors/{mirror}/topics/{topic}", get(partitions))
        .route("/mirrors/{mirror}/check", get(check))
        .route("/mirrors/{mirror}/configs", get(configs))
        .route("/mirrors/{mirror}/policy", get(policy))
        .route("/mirrors/{mirror}/source-topics", get(source_topics))
        .route("/mirrors/{mirror}/groups", get(groups))
        .route("/mirrors/{mirror}/history", get(history))
        .route("/mirrors/{mirror}/drills", get(drills))
        .route("/mirrors/{mirror}/archive", get(archive))
        .route("/mirrors/{mirror}/samples", get(samples))
        .route("/mirrors/{mirror}/report", get(report))
        .route("/plans", post(plan))
        .route("/jobs", get(jobs).post(start_job))
        .route("/jobs/{id}", get(job))
        .route("/jobs/{id}/cancel", post(cancel_job))
        .route("/jobs/{id}/cutover", post(confirm_cutover));
    Router::new()
        .nest("/api/v1", api)
        .fallback(get(assets::get))
        .layer(middleware::from_fn_with_state(app.clone(), guarded))
        .with_state(app)
}

async fn guarded(State(app): Shared, request: Request, next: Next) -> Response {
    let work = async {
        guard::check(
            request.method(),
            request.headers(),
            &app.settings.allowed_hosts,
        )?;
        Ok::<_, ApiError>(next.run(request).await)
    };
    let mut response = within(REQUEST_TIME_MAX, work).await.into_response();
    guard::add_headers(response.headers_mut());
    response
}

impl App {
    pub(crate) fn new(settings: ConsoleSettings, cluster_id: String) -> App {
        App {
            sessions: Sessions::new(settings.clone()),
            failbacks: Failbacks::new(&settings),
            jobs: Jobs::new(),
            settings,
            cluster_id,
        }
    }

    /// Cookies are shared between ports, and several nodes may run on one host.
    fn cookie_prefix(&self) -> String {
        let cluster = self
            .cluster_id
            .replace(|c: char| !c.is_ascii_alphanumeric(), "");
        format!("tarn-{cluster}-{}=", self.settings.node_id)
    }

    fn set_cookie(&self, token: &str, age: Duration) -> [(header::HeaderName, String); 1] {
        let secure = if self.settings.is_https {
            "; Secure"
        } else {
            ""
        };
        let (prefix, age) = (self.cookie_prefix(), age.as_secs());
        let attributes = format!("Path=/; Max-Age={age}; HttpOnly; SameSite=Strict{secure}");
        [(header::SET_COOKIE, format!("{prefix}{token}; {attributes}"))]
    }

    fn session(&self, headers: &HeaderMap) -> Option<Arc<Session>> {
        let (prefix, lines) = (self.cookie_prefix(), headers.get_all(header::COOKIE));
        let mut cookies = lines
            .iter()
            .flat_map(|it| it.as_bytes().split(|byte| *byte == b';'));
        let token = cookies.find_map(|it| it.trim_ascii().strip_prefix(prefix.as_bytes()));
        self.sessions
            .find(token.and_then(|it| str::from_utf8(it).ok()))
    }

    fn describe(&self, session: &Session) -> Value {
        json!({
            "user": session.client.user,
            "clusterId": self.cluster_id,
            "bootstrap": session.client.bootstrap,
            "node": self.settings.node_id.0,
            "version": env!("CARGO_PKG_VERSION"),
        })
    }

    async fn snapshot(&self, User(session): &User) -> Result<Arc<Snapshot>, ApiError> {
        session
            .status
            .get(&session.client, self.jobs.changed())
            .await
    }
}

/// The session of a request that needs one.
struct User(Arc<Session>);

impl User {
    async fn admin(&self) -> Result<Admin, ApiError> {
        Ok(self.0.client.connect(Events::default()).await?)
    }
}

impl FromRequestParts<Arc<App>> for User {
    type Rejection = ApiError;

    async fn from_request_parts(parts: &mut Parts, app: &Arc<App>) -> Result<User, ApiError> {
        let session = app.session(&parts.headers).map(User);
        session.ok_or_else(|| ApiError::new(Kind::Unauthenticated, "Log in first"))
    }
}

/// A query string.
struct Query<T>(T);

impl<T: DeserializeOwned> FromRequestParts<Arc<App>> for Query<T> {
    type Rejection = ApiError;

    async fn from_request_parts(parts: &mut Parts, _: &Arc<App>) -> Result<Query<T>, ApiError> {
        let query = axum::extract::Query::try_from_uri(&parts.uri);
        query
            .map(|it| Query(it.0))
            .map_err(|error| ApiError::usage(error.body_text()))
    }
}

/// A JSON request body.
struct Body<T>(T);

impl<T: DeserializeOwned> FromRequest<Arc<App>> for Body<T> {
    type Rejection = ApiError;

    async fn from_request(request: Request, _: &Arc<App>) -> Result<Body<T>, ApiError> {
        let bytes = axum::body::to_bytes(request.into_body(), BODY_BYTES_MAX).await;
        let too_large = format!("The request is larger than {} KiB", BODY_BYTES_MAX >> 10);
        let bytes = bytes.map_err(|_| ApiError::new(Kind::TooLarge, too_large))?;
        serde_json::from_slice(&bytes).map(Body).map_err(|error| {
            let text = error.to_string();
            // These errors quote the value, which may be a password.
            ApiError::usage(match text.starts_with("invalid ") {
                true => format!(
                    "Invalid value at line {} column {}",
                    error.line(),
                    error.column()
                ),
                false => format!("Invalid request: {text}"),
            })
        })
    }
}

async fn session(State(app): Shared, user: User) -> Json {
    Json(app.describe(&user.0))
}

async fn log_in(
    State(app): Shared,
    Extension(peer): Extension<IpAddr>,
    Body(credentials): Body<Credentials>,
) -> Result<impl IntoResponse, ApiError> {
    let session = app.sessions.log_in(peer, &credentials).await?;
    let cookie = app.set_cookie(session.token(), app.settings.session_timeout);
    Ok((cookie, Json(app.describe(&session))))
}

async fn log_out(State(app): Shared, user: User) -> impl IntoResponse {
    app.sessions.log_out(&user.0);
    (app.set_cookie("", Duration::ZERO), Json(json!({})))
}

async fn cluster(user: User) -> ApiResult {
    let admin = user.admin().await?;
    let status = admin.administration(CLUSTER_WAIT).status().await?;
    Ok(Json(json!(status)))
}

async fn mirrors(State(app): Shared, user: User) -> ApiResult {
    Ok(Json(app.snapshot(&user).await?.overview()))
}

async fn topics(
    State(app): Shared,
    user: User,
    Path(mirror): Path<String>,
    Query(page): Query<Page>,
) -> ApiResult {
    app.snapshot(&user).await?.topics(&mirror, &page).map(Json)
}

async fn partitions(
    State(app): Shared,
    user: User,
    Path((mirror, topic)): Path<(String, String)>,
    Query(page): Query<Page>,
) -> ApiResult {
    app.snapshot(&user)
        .await?
        .partitions((&mirror, &topic), &page)
        .map(Json)
}

async fn check(user: User, Path(mirror): Path<String>) -> ApiResult {
    let admin = user.admin().await?;
    let options = CheckOptions::default();
    let mut report = admin.check_readiness(&mirror, options).await?;
    if !visibility::hidden_members(&admin, &mirror)
        .await?
        .is_empty()
    {
        report.verdict = None;
    }
    Ok(Json(json!(report)))
}

/// The configs that are set on the mirror, without the values of secrets.
async fn configs(user: User, Path(mirror): Path<String>) -> ApiResult {
    let mut configs = user.admin().await?.config_rows(&mirror).await?;
    configs.retain(|config| config.is_set);
    // A broker can be configured to disclose secrets, and then does not mark them.
    for config in &mut configs {
        if configure::is_secret(&config.key) {
            config.value = None;
            config.is_secret = true;
        }
    }
    Ok(Json(json!({"configs": configs})))
}

async fn policy(user: User, Path(mirror): Path<String>) -> ApiResult {
    Ok(Json(json!(user.admin().await?.policy(&mirror).await?)))
}

/// The topics that can be added. They are not paged, because each request contacts the source.
async fn source_topics(user: User, Path(mirror): Path<String>) -> ApiResult {
    let change = TopicChange {
        dry_run: true,
        ..TopicChange::new(&mirror, Action::Add, Topics::All)
    };
    let mut topics = user.admin().await?.plan(change).await?.expected.topics;
    let total = topics.len();
    topics.truncate(SOURCE_TOPICS_MAX);
    Ok(Json(json!({"total": total, "rows": topics})))
}

async fn groups(user: User, Path(mirror): Path<String>, Query(page): Query<Page>) -> ApiResult {
    let groups = user
        .admin()
        .await?
        .groups(Some(&mirror), &Topics::All)
        .await?;
    Ok(Json(reports::groups(&groups, &page)))
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields, rename_all = "camelCase")]
struct EventFilter {
    /// Separated by commas.
    #[serde(default)]
    kind: String,
    until_ms: Option<i64>,
    limit: Option<usize>,
}

async fn history(
    user: User,
    Path(mirror): Path<String>,
    Query(filter): Query<EventFilter>,
) -> ApiResult {
    let query = HistoryQuery {
        topics: Topics::All,
        kinds: tarn_admin::comma_list(&filter.kind),
        since_ms: None,
        until_ms: filter.until_ms,
        limit: filter.limit.unwrap_or(EVENTS_DEFAULT).clamp(1, EVENTS_MAX),
    };
    if query
        .kinds
        .iter()
        .any(|it| !EVENT_KINDS.contains(&it.as_str()))
    {
        return Err(ApiError::usage(format!(
            "The kinds are {}",
            EVENT_KINDS.join(", ")
        )));
    }
    let admin = user.admin().await?;
    let mut history = admin.history(&mirror, &query).await?;
    visibility::restrict_history(&admin, &mirror, &mut history).await?;
    Ok(Json(reports::history(&history)))
}

async fn drills(user: User, Path(mirror): Path<String>) -> ApiResult {
    let admin = user.admin().await?;
    let mut topics = admin.drill(&mirror, "").list().await?;
    let names = topics.iter().map(|it| it.topic.clone()).collect();
    let hidden = visibility::hidden(&admin, &mirror, names).await?;
    topics.retain(|it| !hidden.contains(&it.topic));
    topics.sort_by(|a, b| a.prefix.cmp(&b.prefix));
    let drills = topics.chunk_by(|a, b| a.prefix == b.prefix).map(|topics| {
        let (prefix, created_ms) = (&topics[0].prefix, topics[0].created_ms);
        let names = first(topics.iter().map(|it| &it.topic));
        json!({"prefix": prefix, "createdMs": created_ms, "topics": names})
    });
    Ok(Json(json!({"drills": Vec::from_iter(drills)})))
}

async fn archive(user: User, Path(mirror): Path<String>) -> ApiResult {
    let archive = user.admin().await?.archive(&mirror, None, i64::MAX).await?;
    Ok(Json(reports::archive(&archive)))
}

async fn samples(
    user: User,
    Path(mirror): Path<String>,
    Query(query): Query<SamplesQuery>,
) -> ApiResult {
    audit::samples(&user.admin().await?, &mirror, query).await
}

async fn report(
    user: User,
    Path(mirror): Path<String>,
    Query(query): Query<ReportQuery>,
) -> Result<Response, ApiError> {
    audit::report(&user.admin().await?, &mirror, query).await
}

async fn plan(
    State(app): Shared,
    User(session): User,
    Body(request): Body<ActionRequest>,
) -> ApiResult {
    request.check()?;
    let (log, events) = Log::new();
    let (plan, preview) = Plan::new(&session.client, events, &app.failbacks, request).await?;
    let response = json!({
        "id": plan.id,
        "command": command(&plan.request, &session.client),
        "confirmation": plan.confirmation(),
        "warnings": log.lock().warnings,
        "report": preview,
    });
    session.plans.add(plan);
    Ok(Json(response))
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Start {
    plan: String,
    confirmation: Option<String>,
}

async fn start_job(State(app): Shared, user: User, Body(start): Body<Start>) -> ApiResult {
    app.jobs
        .start(&user.0, &start.plan, start.confirmation.as_deref())
        .map(Json)
}

async fn jobs(State(app): Shared, user: User) -> Json {
    Json(app.jobs.list(&user.0.client))
}

async fn job(State(app): Shared, user: User, Path(id): Path<String>) -> ApiResult {
    app.jobs.get(&user.0.client, &id).map(Json)
}

async fn cancel_job(State(app): Shared, user: User, Path(id): Path<String>) -> ApiResult {
    app.jobs.cancel(&user.0.client, &id).map(Json)
}

async fn confirm_cutover(State(app): Shared, user: User, Path(id): Path<String>) -> ApiResult {
    app.jobs.confirm_cutover(&user.0.client, &id).map(Json)
}
