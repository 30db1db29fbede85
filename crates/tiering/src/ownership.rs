//! Keeps a second writer out of the archive: a copy of this cluster, which has the same archive ID.
//!
//! A broker commits a new token to the metadata, and only then stores it in the bucket. So the
//! metadata of the one true cluster is never behind the bucket, whatever fails in between. A copy
//! lacks the tokens that were committed after it was taken. A broker stores a token before its
//! first change of the bucket, and one broker does so regularly.

use std::sync::atomic::{AtomicBool, Ordering};

use parking_lot::Mutex;
use tarn_archive::{ArchiveFolder, ObjectId};
use tarn_controller::{Controller, Ctx};
use tarn_metadata::archive::{ArchiveChange, Identity, Writer};
use tarn_metadata::{Image, Record};
use tarn_wire::Uuid;
use tracing::{debug, warn};

use crate::error::TieringError;

/// Whether another cluster has stored `token`. A recovery of the quorum can lose commits, so it
/// accepts the earlier tokens: generations count up from 0 or from the time of such a recovery.
///
/// Guards A-18.
fn is_foreign(identity: &Identity, token: ObjectId) -> bool {
    let own = identity.writer;
    let is_rival = token.sequence == own.generation && token.random != own.id.0;
    token.sequence > identity.recovered_ms && (token.sequence > own.generation || is_rival)
}

/// The highest generation of the `tokens` that another cluster has stored.
fn foreign_generation(identity: &Identity, tokens: &[ObjectId]) -> Option<i64> {
    let foreign = tokens.iter().filter(|token| is_foreign(identity, **token));
    foreign.map(|token| token.sequence).max()
}

fn has_foreign(image: &Image, tokens: &[ObjectId]) -> bool {
    let identity = image.archive_identity().unwrap_or_default();
    foreign_generation(&identity, tokens).is_some()
}

/// The identity with the next token.
fn renewed(identity: Identity, id: Uuid) -> Identity {
    let last = identity.writer.generation.max(identity.recovered_ms);
    let writer = Writer {
        generation: last.saturating_add(1),
        id,
    };
    Identity { writer, ..identity }
}

/// The identity once a bucket with these `tokens` has replaced the former one. If another cluster
/// has written to it, this one continues from the newest manifests, as after a recovery.
pub(crate) fn replaced(identity: Identity, tokens: &[ObjectId], replaced_ms: i64) -> Identity {
    let recovered_ms = match foreign_generation(&identity, tokens) {
        Some(generation) => replaced_ms.max(generation),
        None => identity.recovered_ms,
    };
    Identity {
        replaced_ms,
        recovered_ms,
        ..identity
    }
}

fn token_of(writer: Writer) -> ObjectId {
    ObjectId {
        sequence: writer.generation,
        random: writer.id.0,
    }
}

async fn commit_token(controller: &Controller) -> Result<ObjectId, TieringError> {
    let id = Uuid::random();
    let decide = move |image: &Image, _: &mut Ctx| {
        let identity = image.archive_identity().ok_or(TieringError::Superseded)?;
        let next = renewed(identity, id);
        let record = Record::from(ArchiveChange::Identity(next));
        Ok::<_, TieringError>((vec![record], token_of(next.writer)))
    };
    controller.submit("claim the archive", decide).await
}

/// Resolves when this node has every token that its cluster has committed. It commits the identity
/// again, because a deposed leader would answer a decision without records from its old image.
async fn catch_up(controller: &Controller) -> Result<(), TieringError> {
    let decide = |image: &Image, _: &mut Ctx| {
        let identity = image.archive_identity().ok_or(TieringError::Superseded)?;
        let record = Record::from(ArchiveChange::Identity(identity));
        Ok::<_, TieringError>((vec![record], ()))
    };
    controller.submit("confirm the archive", decide).await
}

/// The last token of this process.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Token {
    #[default]
    Missing,
    Committed(ObjectId),
    Stored(ObjectId),
}

/// What a broker knows about the writers of its archive.
#[derive(Debug, Default)]
pub(crate) struct Ownership {
    token: Mutex<Token>,
    /// Held while a token is committed and stored.
    renewing: tokio::sync::Mutex<()>,
    has_second_writer: AtomicBool,
}

impl Ownership {
    /// Whether the last listing had the token of another cluster.
    pub(crate) fn has_second_writer(&self) -> bool {
        self.has_second_writer.load(Ordering::Relaxed)
    }

    /// Fails unless this broker may change the archive.
    pub(crate) async fn confirm(
        &self,
        folder: &ArchiveFolder,
        controller: &Controller,
    ) -> Result<(), TieringError> {
        let before = *self.token.lock();
        let tokens = self.own_tokens(folder, controller).await?;
        match before {
            Token::Stored(own) if tokens.last() >= Some(&own) => Ok(()),
            _ => self.advance(folder, controller, before, &tokens).await,
        }
    }

    /// Stores a new token, which stops the copies that were taken while the brokers were running.
    pub(crate) async fn renew(
        &self,
        folder: &ArchiveFolder,
        controller: &Controller,
    ) -> Result<(), TieringError> {
        let before = *self.token.lock();
        let tokens = self.own_tokens(folder, controller).await?;
        self.advance(folder, controller, before, &tokens).await
    }

    /// The tokens in the bucket. Fails if another cluster has stored one.
    async fn own_tokens(
        &self,
        folder: &ArchiveFolder,
        controller: &Controller,
    ) -> Result<Vec<ObjectId>, TieringError> {
        let tokens = folder.tokens().await?;
        if !self.has_second_writer() && has_foreign(&controller.image(), &tokens) {
            catch_up(controller).await?;
        }
        let is_foreign = has_foreign(&controller.image(), &tokens);
        let was_known = self.has_second_writer.swap(is_foreign, Ordering::Relaxed);
        if !is_foreign {
            return Ok(tokens);
        }
        *self.token.lock() = Token::Missing;
        let error = TieringError::SecondWriter;
        if !was_known {
            warn!(archive = folder.name(), %error, "no longer changing the bucket");
        }
        Err(error)
    }

    /// Replaces the token `before`, unless another task has done so. `listed` are all own tokens.
    async fn advance(
        &self,
        folder: &ArchiveFolder,
        controller: &Controller,
        before: Token,
        listed: &[ObjectId],
    ) -> Result<(), TieringError> {
        let _renewing = self.renewing.lock().await;
        let current = *self.token.lock();
        let token = match current {
            Token::Stored(_) if current != before => return Ok(()),
            Token::Committed(token) => token,
            Token::Missing | Token::Stored(_) => commit_token(controller).await?,
        };
        *self.token.lock() = Token::Committed(token);
        folder.put_token(token).await?;
        *self.token.lock() = Token::Stored(token);
        // The last one stays, because a concurrent listing can miss the new one.
        let outdated = &listed[..listed.len().saturating_sub(1)];
        if let Err(error) = folder.delete_tokens(outdated).await {
            debug!(%error, "cannot delete outdated tokens; the next renewal retries");
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOW_MS: i64 = 1_700_000_000_000;

    /// The identity after one more token for each of `ids`.
    fn after(identity: Identity, ids: &[u8]) -> Identity {
        let renew = |identity, id: &u8| renewed(identity, Uuid([*id; 16]));
        ids.iter().fold(identity, renew)
    }

    #[test]
    fn only_a_token_that_the_metadata_has_never_had_is_foreign() {
        let unclaimed = Identity::default();
        let backup = after(unclaimed, &[1, 2]);
        let original = after(backup, &[3, 4]);
        let recovered = Identity {
            recovered_ms: NOW_MS,
            ..backup
        };
        // The cluster that lists, the cluster whose token it finds, and whether that is foreign.
        let table = [
            (original, original, false),
            // Its later tokens are committed but not stored, or an earlier write arrives late.
            (original, backup, false),
            (backup, original, true),
            (unclaimed, backup, true),
            (after(backup, &[3]), after(backup, &[9]), true),
            (recovered, original, false),
            (after(recovered, &[5]), original, false),
            (original, after(recovered, &[5]), true),
            (recovered, after(recovered, &[5]), true),
        ];
        for (row, (reader, writer, expected)) in table.into_iter().enumerate() {
            let token = token_of(writer.writer);
            assert_eq!(is_foreign(&reader, token), expected, "row {row}");
        }
    }

    #[test]
    fn a_replacement_takes_over_only_from_another_writer() {
        let backup = after(Identity::default(), &[1]);
        let own = [token_of(backup.writer)];
        assert_eq!(replaced(backup, &own, NOW_MS).recovered_ms, 0);
        for recovered_ms in [0, 2 * NOW_MS] {
            let other = after(
                Identity {
                    recovered_ms,
                    ..backup
                },
                &[2],
            );
            let tokens = [token_of(other.writer)];
            let successor = replaced(backup, &tokens, NOW_MS);
            assert_eq!(foreign_generation(&successor, &tokens), None);
            assert!(is_foreign(&other, token_of(after(successor, &[3]).writer)));
        }
    }
}
