//! Reads and writes the objects of one backup.
//!
//! **Invariant:** a manifest is written only while the object `cluster` names this backup.
//!
//! **Invariant:** that object has all earlier keys, encrypted with the newest one. So this one
//! opens all objects.

use super::s3;
use super::seal::{self, Seal};
use super::settings::{Destination, Retention};
use crate::branch::{Header, Listing, MANIFESTS, slot_of};
use crate::source::ObjectError;
use futures_util::{StreamExt, TryStreamExt, future, stream};
use object_store::local::LocalFileSystem;
use object_store::path::Path;
use object_store::{Error, ObjectStore, ObjectStoreExt, PutMode};
use quorate_types::codec::{Codec, decode_whole};
use quorate_types::{BoxFuture, Bytes, NodeId, layout};
use std::os::unix::fs::DirBuilderExt;
use std::time::Duration;

const CLAIM: &str = "cluster";
/// Nothing can be read without the claim, so there are two copies.
const CLAIMS: [&str; 2] = [CLAIM, "cluster-copy"];
/// The time limit of any call, also on a network file system that hangs.
const TIMEOUT: Duration = Duration::from_secs(600);
const CONCURRENT_READS: usize = 8;
/// Shorter keys could be guessed.
const KEY_LEN_MIN: usize = 32;
/// A damaged object is tried with each key.
const OLD_KEYS_MAX: usize = 256;
/// The claim must be readable without the key.
const UNSEALED: Seal = Seal { id: 0, secret: None };

pub struct Bucket {
    url: String,
    store: Box<dyn ObjectStore>,
    root: Path,
    seal: Seal,
    /// The newest one first.
    old_keys: Vec<String>,
}

/// The content of the object `cluster`.
#[derive(PartialEq)]
struct Claim {
    cluster: String,
    /// A random number.
    id: u64,
    is_encrypted: bool,
    /// An object with the old keys, or an empty one. It shows whether a key is the right one.
    proof: Bytes,
    retention: Retention,
}

layout! { struct Claim = 1 { cluster, id, is_encrypted, proof, retention } }

#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum BucketError {
    #[error("{0}")]
    Invalid(String),
    #[error("cannot access {url}: {reason}")]
    Unreachable {
        url: String,
        reason: String,
        /// The server is overloaded or does not respond, so a later call can succeed.
        is_temporary: bool,
    },
    #[error(
        "{0} has no backup: the object `cluster` is missing. A directory must be shared by all nodes"
    )]
    NoBackup(String),
    #[error("the object `cluster` in {0} is damaged: it was cut or altered")]
    Damaged(String),
    #[error("{0} has the backup of another cluster: choose another path")]
    OtherCluster(String),
    #[error("the backup in {0} is encrypted: name its key with --encryption-key-file")]
    NeedsKey(String),
    #[error(
        "the key is wrong for the backup in {0}: no moment can be restored without the right one"
    )]
    WrongKey(String),
    #[error("the backup in {0} is not encrypted: use it without a key, or choose another path")]
    NeedsNoKey(String),
    #[error(
        "the backup in {0} has another key. To replace it, also name that one with --old-encryption-key-file"
    )]
    OtherKey(String),
    #[error(
        "the key of the backup in {0} was changed, but not in the cluster: repeat `quorate backup enable` with the new key"
    )]
    ReplacedKey(String),
    #[error("the backup in {0} has had this key before: choose a new one")]
    RetiredKey(String),
}

impl BucketError {
    /// Whether the same call can succeed later.
    #[must_use]
    pub fn is_temporary(&self) -> bool {
        matches!(self, BucketError::Unreachable { is_temporary: true, .. })
    }
}

impl Claim {
    /// `None` if `seal` has the wrong key.
    fn old_keys(&self, seal: &Seal) -> Option<Vec<String>> {
        let content = seal.open(CLAIM, self.proof.to_vec())?;
        if content.is_empty() { Some(Vec::new()) } else { decode_whole(content).ok() }
    }
}

impl Bucket {
    /// The backup with this id. It sends no request.
    ///
    /// # Errors
    /// [`BucketError::Invalid`].
    pub fn new(destination: &Destination, id: u64) -> Result<Bucket, BucketError> {
        let url = destination.url.trim_end_matches('/');
        let invalid =
            |reason: &dyn ToString| BucketError::Invalid(format!("{url}: {}", reason.to_string()));
        if destination.key.as_ref().is_some_and(|key| key.len() < KEY_LEN_MIN) {
            return Err(invalid(
                &"the key needs at least 32 characters: create one with `openssl rand -hex 32`",
            ));
        }

        let (store, path): (Box<dyn ObjectStore>, &str) = match url
            .strip_prefix("s3://")
            .map(|rest| rest.split_once('/').unwrap_or((rest, "")))
        {
            Some((bucket, path)) if s3::is_word(bucket) => {
                (Box::new(s3::open(bucket, destination).map_err(|error| invalid(&error))?), path)
            }
            None if url.starts_with('/') => {
                (Box::new(LocalFileSystem::new().with_fsync(true)), url)
            }
            _ => return Err(invalid(&"use s3://BUCKET/PATH, or the absolute path of a directory")),
        };
        let root = Path::parse(path).map_err(|error| invalid(&error))?;

        Ok(Bucket {
            url: url.to_owned(),
            store,
            root,
            seal: Seal { id, secret: destination.key.clone() },
            old_keys: destination.old_keys.clone(),
        })
    }

    /// An existing backup of any cluster, for reading.
    ///
    /// # Errors
    /// [`BucketError`].
    pub fn open(destination: &Destination) -> BoxFuture<'_, Result<Bucket, BucketError>> {
        Box::pin(async move {
            let mut bucket = Bucket::new(destination, 0)?;
            bucket.adopt(&bucket.read_claim().await?)?;
            Ok(bucket)
        })
    }

    /// The retention of the last [`Bucket::claim`]; `None` if the destination has no backup.
    ///
    /// # Errors
    /// [`BucketError`].
    pub fn retention(
        destination: &Destination,
    ) -> BoxFuture<'_, Result<Option<Retention>, BucketError>> {
        Box::pin(async move {
            match Bucket::new(destination, 0)?.read_claim().await {
                Err(BucketError::NoBackup(_)) => Ok(None),
                claim => Ok(Some(claim?.retention)),
            }
        })
    }

    /// Reserves a destination for `cluster`, unless that has it already. If one of its old keys is
    /// the present one, the backup gets its new key. Returns the id of the backup.
    ///
    /// # Errors
    /// [`BucketError`]. Only the key and the stored retention may have changed. The call can be
    /// repeated.
    pub fn claim<'a>(
        destination: &'a Destination,
        cluster: &'a str,
        retention: Retention,
    ) -> BoxFuture<'a, Result<u64, BucketError>> {
        Box::pin(async move {
            let mut bucket = Bucket::new(destination, xxhash_rust::xxh3::xxh3_64(&seal::random()))?;
            match bucket.read_claim().await {
                Err(BucketError::NoBackup(url)) if !bucket.manifest_names().await?.is_empty() => {
                    return Err(BucketError::OtherCluster(url));
                }
                Err(BucketError::NoBackup(_)) => bucket.write_claim(cluster, retention).await?,
                found => drop(found?),
            }
            let mut claim = Claim { retention, ..bucket.read_claim().await? };
            if claim.cluster != cluster {
                return Err(BucketError::OtherCluster(bucket.url));
            }
            match bucket.adopt(&claim) {
                Err(BucketError::WrongKey(_)) => claim.proof = bucket.proof_for_new_key(&claim)?,
                adopted => adopted?,
            }
            // Readers prefer the first copy, so a new key takes effect with the last write.
            for name in CLAIMS.into_iter().rev() {
                if !bucket.read_copy(name).await.is_ok_and(|copy| copy == claim) {
                    bucket
                        .call(bucket.store.put(
                            &bucket.path(name),
                            UNSEALED.close(CLAIM, &claim.encoded()).into(),
                        ))
                        .await?;
                }
            }
            Ok(claim.id)
        })
    }

    async fn write_claim(&self, cluster: &str, retention: Retention) -> Result<(), BucketError> {
        if self.url.starts_with('/') {
            // Only the user of the nodes may read a new directory. If this fails, so does the next
            // step.
            let _ = std::fs::DirBuilder::new().recursive(true).mode(0o700).create(&self.url);
        }
        let id = self.seal.id;
        let is_encrypted = self.seal.secret.is_some();
        let proof = self.seal.close(CLAIM, &[]).into();
        let object = UNSEALED.close(
            CLAIM,
            &Claim { cluster: cluster.to_owned(), id, is_encrypted, proof, retention }.encoded(),
        );
        let put = async {
            match self
                .store
                .put_opts(&self.path(CLAIM), object.into(), PutMode::Create.into())
                .await
            {
                Err(Error::AlreadyExists { .. }) => Ok(()),
                other => other.map(drop),
            }
        };
        self.call(put).await
    }

    async fn read_claim(&self) -> Result<Claim, BucketError> {
        match self.read_copy(CLAIMS[0]).await {
            Err(lost @ (BucketError::NoBackup(_) | BucketError::Damaged(_))) => {
                let copy = self.read_copy(CLAIMS[1]).await;
                copy.map_err(|error| if error.is_temporary() { error } else { lost })
            }
            read => read,
        }
    }

    async fn read_copy(&self, name: &str) -> Result<Claim, BucketError> {
        let object =
            self.get_sealed(name).await?.ok_or_else(|| BucketError::NoBackup(self.url.clone()))?;
        let claim =
            UNSEALED.open(CLAIM, object.into()).and_then(|content| decode_whole(content).ok());
        claim.ok_or_else(|| BucketError::Damaged(self.url.clone()))
    }

    fn adopt(&mut self, claim: &Claim) -> Result<(), BucketError> {
        self.seal.id = claim.id;
        let url = self.url.clone();
        self.old_keys = match (claim.is_encrypted, &self.seal.secret) {
            (true, None) => return Err(BucketError::NeedsKey(url)),
            (false, Some(_)) => return Err(BucketError::NeedsNoKey(url)),
            _ => claim.old_keys(&self.seal).ok_or(BucketError::WrongKey(url))?,
        };
        Ok(())
    }

    /// The keys that the backup has had before its present one. [`Bucket::new`] needs them to read
    /// older objects.
    #[must_use]
    pub fn old_keys(&self) -> &[String] {
        &self.old_keys
    }

    fn old_seal(&self, key: &str) -> Seal {
        Seal { id: self.seal.id, secret: Some(key.to_owned()) }
    }

    fn proof_for_new_key(&self, claim: &Claim) -> Result<Bytes, BucketError> {
        let opened =
            self.old_keys.iter().find_map(|key| Some((key, claim.old_keys(&self.old_seal(key))?)));
        let (present, mut keys) = opened.ok_or_else(|| BucketError::OtherKey(self.url.clone()))?;
        // A key is usually replaced because others may know it.
        if self.seal.secret.as_ref().is_some_and(|new| keys.contains(new)) {
            return Err(BucketError::RetiredKey(self.url.clone()));
        }
        if keys.len() >= OLD_KEYS_MAX {
            return Err(BucketError::Invalid(format!(
                "{} has had {OLD_KEYS_MAX} keys: choose another path",
                self.url
            )));
        }
        keys.insert(0, present.clone());
        Ok(self.seal.close(CLAIM, &keys.encoded()).into())
    }

    /// `None` if the object is damaged.
    fn unseal(&self, name: &str, object: Bytes) -> Option<Bytes> {
        // A wrong key destroys the buffer. Without a second reference, it is not copied.
        let spare = (!self.old_keys.is_empty()).then(|| object.clone());
        let with_old_key = |key: &String| self.old_seal(key).open(name, spare.as_ref()?.to_vec());
        self.seal.open(name, object.into()).or_else(|| self.old_keys.iter().find_map(with_old_key))
    }

    /// Checks that the destination still has this backup, with this key.
    ///
    /// # Errors
    /// [`BucketError`]; the same for all other methods.
    pub fn check_claim(&self) -> BoxFuture<'_, Result<(), BucketError>> {
        Box::pin(async move {
            let claim = self.read_claim().await?;
            if claim.id != self.seal.id {
                return Err(BucketError::OtherCluster(self.url.clone()));
            }
            // Otherwise, the operator could keep only a key that restores nothing.
            claim
                .old_keys(&self.seal)
                .map(drop)
                .ok_or_else(|| BucketError::ReplacedKey(self.url.clone()))
        })
    }

    fn path(&self, name: &str) -> Path {
        self.root.parts().chain(Path::from(name).parts()).collect()
    }

    async fn call<T>(
        &self,
        call: impl Future<Output = Result<T, Error>>,
    ) -> Result<T, BucketError> {
        let (is_temporary, text) = match tokio::time::timeout(TIMEOUT, call).await {
            Ok(Ok(done)) => return Ok(done),
            Ok(Err(error)) => (s3::is_temporary(&error), error.to_string()),
            Err(_) => (false, "it does not respond".to_owned()),
        };
        let reason = text.split_whitespace().collect::<Vec<_>>().join(" ");
        Err(BucketError::Unreachable { url: self.url.clone(), reason, is_temporary })
    }

    async fn get_sealed(&self, name: &str) -> Result<Option<Bytes>, BucketError> {
        let get = async {
            match self.store.get(&self.path(name)).await {
                Err(Error::NotFound { .. }) => Ok(None),
                found => found?.bytes().await.map(Some),
            }
        };
        self.call(get).await
    }

    /// The verified content of an object, or that it is missing or damaged.
    pub async fn get(&self, name: &str) -> Result<Result<Bytes, ObjectError>, BucketError> {
        let Some(object) = self.get_sealed(name).await? else {
            return Ok(Err(ObjectError::Missing));
        };
        Ok(self.unseal(name, object).ok_or(ObjectError::Damaged))
    }

    pub async fn exists(&self, name: &str) -> Result<bool, BucketError> {
        let head = async {
            match self.store.head(&self.path(name)).await {
                Err(Error::NotFound { .. }) => Ok(false),
                found => found.map(|_| true),
            }
        };
        self.call(head).await
    }

    pub async fn put(&self, name: &str, content: Bytes) -> Result<(), BucketError> {
        let object = self.seal.close(name, &content);
        drop(content);
        self.call(self.store.put(&self.path(name), object.into())).await.map(drop)
    }

    /// `content` must include the `abandoned` manifests, because these are deleted.
    pub fn write_manifest(
        &self,
        node: NodeId,
        slot: u64,
        header: &Header,
        content: &[u8],
        abandoned: Vec<String>,
    ) -> BoxFuture<'_, Result<(), BucketError>> {
        let content = [&header.encoded(), content].concat().into();
        Box::pin(async move {
            let name = format!("{MANIFESTS}/{node}-{slot:016x}");
            self.check_claim().await?;
            self.put(&name, content).await?;
            for other in abandoned.iter().filter(|other| **other != name) {
                // Another node may have been faster. Otherwise, the next read finds it again.
                let _ = self.call(self.store.delete(&self.path(other))).await;
            }
            Ok(())
        })
    }

    /// With the Unix times of their last changes, in seconds.
    async fn manifest_names(&self) -> Result<Vec<(String, i64)>, BucketError> {
        let listed = self.store.list(Some(&self.path(MANIFESTS))).map_ok(|object| {
            (
                format!("{MANIFESTS}/{}", object.location.filename().unwrap_or_default()),
                object.last_modified.timestamp(),
            )
        });
        self.call(
            listed.try_filter(|(name, _)| future::ready(slot_of(name).is_some())).try_collect(),
        )
        .await
    }

    /// The manifests of all nodes.
    pub fn read_manifests(&self) -> BoxFuture<'_, Result<Listing, BucketError>> {
        Box::pin(async move {
            let mut manifests = Vec::new();
            let mut damaged = Vec::new();
            let names = self.manifest_names().await?;
            let read =
                |(name, _): (String, i64)| async move { (self.get_sealed(&name).await, name) };
            let mut objects = stream::iter(names.clone()).map(read).buffered(CONCURRENT_READS);
            while let Some((object, name)) = objects.next().await {
                let Some(object) = object? else { continue };
                match self.unseal(&name, object).and_then(|content| decode_whole(content).ok()) {
                    Some((header, manifest)) => manifests.push((name, header, manifest)),
                    None => damaged.push(name),
                }
            }
            for name in CLAIMS {
                let is_lost = matches!(
                    self.read_copy(name).await,
                    Err(BucketError::NoBackup(_) | BucketError::Damaged(_))
                );
                damaged.extend(is_lost.then(|| name.to_owned()));
            }
            Ok(Listing { manifests, names, damaged })
        })
    }

    /// Deletes the objects in the folder of `before` that sort before it.
    pub fn delete<'a>(&'a self, before: &'a str) -> BoxFuture<'a, Result<(), BucketError>> {
        Box::pin(async move {
            let folder = self.path(before.rsplit_once('/').unwrap_or_default().0);
            let end = self.path(before);
            let names = self.store.list(Some(&folder)).map_ok(|object| object.location);
            let deleted = self
                .store
                .delete_stream(names.try_filter(move |name| future::ready(*name < end)).boxed());
            // Another node can delete the same objects.
            let deleted = deleted
                .filter(|result| future::ready(!matches!(result, Err(Error::NotFound { .. }))));
            self.call(deleted.try_for_each(|_| future::ok(()))).await
        })
    }
}
