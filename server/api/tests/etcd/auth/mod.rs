//! Users and roles, as clients see them.

mod acl;
mod calls;
mod members;
mod outcomes;
mod redis;
mod refusals;
mod repeated_commands;
mod tokens;

use super::{Front, check, get, put, serve_with, with};
use quorate_api::{AuthOptions, ServerOptions};
use quorate_client::{Client, Config, User};
use quorate_driver::{Handle, Quorate};
use quorate_node::declaration::Declarations;
use quorate_proto::authpb::{Permission, UserAddOptions, permission::Type};
use quorate_proto::etcdserverpb as pb;
use std::time::Duration;
use tonic::transport::Channel;
use tonic::{Code, Request, Status};

const DENIED: &str = "etcdserver: permission denied";
const NOBODY: &str = "etcdserver: user name is empty";
const INVALID: &str = "etcdserver: invalid auth token";
/// Long enough for a slow machine to log in and send a request.
const TTL: Duration = Duration::from_secs(300);

type AuthClient = pb::auth_client::AuthClient<Channel>;

fn options(token_ttl: Duration) -> ServerOptions {
    let auth = AuthOptions { token_ttl, bcrypt_cost: 4, ..AuthOptions::default() };
    ServerOptions { auth, ..ServerOptions::default() }
}

async fn auth(front: &Front) -> AuthClient {
    AuthClient::new(front.channel().await)
}

fn grant(role: &str, kind: Type, key: &str, range_end: &str) -> pb::AuthRoleGrantPermissionRequest {
    let range_end = range_end.as_bytes().to_vec().into();
    let perm =
        Permission { perm_type: kind.into(), key: key.as_bytes().to_vec().into(), range_end };
    pb::AuthRoleGrantPermissionRequest { name: role.into(), perm: Some(perm) }
}

fn user(name: &str, password: &str) -> pb::AuthUserAddRequest {
    pb::AuthUserAddRequest { name: name.into(), password: password.into(), ..Default::default() }
}

fn user_role(user: &str, role: &str) -> pb::AuthUserGrantRoleRequest {
    pb::AuthUserGrantRoleRequest { user: user.into(), role: role.into() }
}

/// Enables access control. `ann` may read and write from `a` up to `c`, and the certificate's
/// `someone` may read `a`.
async fn guard(client: &mut AuthClient) {
    client.user_add(user("root", "rootpw")).await.unwrap();
    client.user_grant_role(user_role("root", "root")).await.unwrap();
    client.user_add(user("ann", "annpw")).await.unwrap();
    let by_certificate = Some(UserAddOptions { no_password: true });
    client
        .user_add(pb::AuthUserAddRequest { options: by_certificate, ..user("someone", "") })
        .await
        .unwrap();
    for role in ["ab", "a"] {
        client.role_add(pb::AuthRoleAddRequest { name: role.into() }).await.unwrap();
    }
    client.role_grant_permission(grant("ab", Type::Readwrite, "a", "c")).await.unwrap();
    client.role_grant_permission(grant("a", Type::Read, "a", "")).await.unwrap();
    client.user_grant_role(user_role("ann", "ab")).await.unwrap();
    client.user_grant_role(user_role("someone", "a")).await.unwrap();
    client.auth_enable(pb::AuthEnableRequest {}).await.unwrap();
}

async fn log_in(client: &mut AuthClient, name: &str) -> String {
    let password = format!("{name}pw");
    let request = pb::AuthenticateRequest { name: name.into(), password };
    client.authenticate(request).await.unwrap().into_inner().token
}

/// A node in memory with access control enabled, and tokens for both users with a password.
struct Guarded {
    node: Quorate,
    front: Front,
    root: String,
    ann: String,
}

impl Guarded {
    async fn start() -> Self {
        Guarded::with("", TTL).await
    }

    async fn with(declarations: &str, ttl: Duration) -> Self {
        let node = Quorate::open_with(None, Declarations::parse(declarations).unwrap()).unwrap();
        let front = serve_with(node.handle().clone(), options(ttl)).await;
        let mut client = auth(&front).await;
        guard(&mut client).await;
        let root = log_in(&mut client, "root").await;
        let ann = log_in(&mut client, "ann").await;
        Guarded { node, front, root, ann }
    }

    async fn kv(&self) -> pb::kv_client::KvClient<Channel> {
        pb::kv_client::KvClient::new(self.front.channel().await)
    }

    async fn auth(&self) -> AuthClient {
        auth(&self.front).await
    }

    async fn close(self) {
        self.front.close().await;
        self.node.close().await;
    }
}

fn by<T>(token: &str, message: T) -> Request<T> {
    with(message, "token", token)
}
