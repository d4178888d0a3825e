//! `quorate role`: roles with their permissions.

use clap::{Subcommand, ValueEnum};
use quorate_client::{Client, Keys, pb};
use quorate_command::confirmation::Confirmation;
use quorate_command::connection::{ConnectionArgs, block_on};
use quorate_command::failure::Failure;
use quorate_command::output::{counted, print_columns, print_json, text};
use quorate_proto::authpb::{KeyspacePermission, Permission, permission::Type};
use serde_json::json;

/// Create, list and change roles, and give them permissions in keyspaces
#[derive(clap::Args, Debug)]
#[command(arg_required_else_help = true)]
#[command(after_help = "Examples:
  quorate role create readers
  quorate role grant readers read --keyspace shop-config --prefix public/
  quorate role grant shop owner --keyspace shop-cache
  quorate role revoke readers --keyspace shop-config --prefix public/

A permission without --keyspace counts in the home keyspaces of each user who has the role. For a user without homes, these are `default` and the keyspace with Redis database 0.")]
pub struct Args {
    #[command(subcommand)]
    command: Command,
    /// Print JSON instead of text
    #[arg(long, global = true)]
    json: bool,
    #[command(flatten)]
    connection: ConnectionArgs,
}

#[derive(Subcommand, Debug)]
enum Command {
    /// Create a role without permissions
    #[command(after_help = "Example:\n  quorate role create readers")]
    Create {
        /// Name of the role
        name: String,
    },
    /// List the roles with their permissions
    #[command(after_help = "Example:\n  quorate role list")]
    List,
    /// Show the permissions of a role
    #[command(after_help = "Example:\n  quorate role show readers")]
    Show {
        /// Name of the role
        name: String,
    },
    /// Add a permission, or replace the one for the same keys
    #[command(
        after_help = "Example:\n  quorate role grant readers read --keyspace shop --prefix public/"
    )]
    Grant {
        /// Name of the role
        name: String,
        /// What its users may do
        access: Access,
        #[command(flatten)]
        keys: KeyArgs,
    },
    /// Remove the permission for exactly these keys
    #[command(
        after_help = "Example:\n  quorate role revoke readers --keyspace shop --prefix public/"
    )]
    Revoke {
        /// Name of the role
        name: String,
        #[command(flatten)]
        keys: KeyArgs,
    },
    /// Delete a role, and take it from all users
    #[command(after_help = "Example:\n  quorate role delete readers")]
    Delete {
        /// Name of the role
        name: String,
        #[command(flatten)]
        confirmation: Confirmation,
    },
}

#[derive(ValueEnum, Clone, Copy, PartialEq, Eq, Debug)]
enum Access {
    Read,
    Write,
    Readwrite,
    /// Read and write all keys of --keyspace, compact it, flush it, and back it up
    Owner,
}

#[derive(clap::Args, Debug)]
struct KeyArgs {
    /// The keyspace with the keys [default: the homes of each user]
    #[arg(long, env = "QUORATE_KEYSPACE", value_name = "NAME")]
    keyspace: Option<String>,
    /// Only the keys and channels that start with this [default: all keys]
    #[arg(long)]
    prefix: Option<String>,
    /// Only this key
    #[arg(long, conflicts_with = "prefix", value_name = "KEY")]
    exact: Option<String>,
}

impl KeyArgs {
    fn permission(self, kind: Type) -> Permission {
        let keys =
            self.exact.map(Keys::one).or(self.prefix.map(Keys::prefix)).unwrap_or_else(Keys::all);
        Permission { perm_type: kind.into(), key: keys.key, range_end: keys.range_end }
    }
}

impl Args {
    pub fn run(self) -> Result<(), Failure> {
        block_on(async {
            let client = self.connection.client()?;
            let names = match self.command {
                Command::Create { name } => {
                    client.role_add(pb::AuthRoleAddRequest { name: name.clone() }).await?;
                    vec![name]
                }
                Command::List => client.role_list(pb::AuthRoleListRequest {}).await?.roles,
                Command::Show { name } => vec![name],
                Command::Grant { name, access, keys } => {
                    grant(&client, name.clone(), keys.keyspace.clone(), access, keys).await?;
                    vec![name]
                }
                Command::Revoke { name, keys } => {
                    revoke(
                        &client,
                        name.clone(),
                        keys.keyspace.clone(),
                        keys.permission(Type::Read),
                    )
                    .await?;
                    vec![name]
                }
                Command::Delete { name, confirmation } => {
                    let role =
                        client.role_get(pb::AuthRoleGetRequest { role: name.clone() }).await?;
                    let permissions = counted(
                        role.perm.len() + role.keyspace_perm.len(),
                        "permission",
                        "permissions",
                    );
                    confirmation
                        .ask(&format!("All users with role {name} lose its {permissions}."))?;
                    client.role_delete(pb::AuthRoleDeleteRequest { role: name.clone() }).await?;
                    return deleted("role", &name, self.json);
                }
            };

            show(&client, names, self.json).await
        })
    }
}

pub(crate) fn deleted(kind: &str, name: &str, json: bool) -> Result<(), Failure> {
    if json {
        return Ok(print_json(&json!({ "deleted": name }))?);
    }
    println!("deleted {kind} {name}");
    Ok(())
}

async fn grant(
    client: &Client,
    role: String,
    keyspace: Option<String>,
    access: Access,
    keys: KeyArgs,
) -> Result<(), Failure> {
    let owner = access == Access::Owner;
    if owner && (keyspace.is_none() || keys.prefix.is_some() || keys.exact.is_some()) {
        return Err(Failure::Usage(
            "an owner has all keys of one keyspace: use --keyspace, without --prefix or --exact"
                .to_owned(),
        ));
    }
    let perm = Some(keys.permission(match access {
        Access::Read => Type::Read,
        Access::Write => Type::Write,
        Access::Readwrite | Access::Owner => Type::Readwrite,
    }));
    let Some(keyspace) = keyspace else {
        return Ok(client
            .role_grant_permission(pb::AuthRoleGrantPermissionRequest { name: role, perm })
            .await
            .map(drop)?);
    };
    let perm = Some(KeyspacePermission { keyspace, perm, owner });
    Ok(client.role_grant_keyspace(pb::AuthRoleKeyspaceRequest { role, perm }).await.map(drop)?)
}

async fn revoke(
    client: &Client,
    role: String,
    keyspace: Option<String>,
    perm: Permission,
) -> Result<(), Failure> {
    let Some(keyspace) = keyspace else {
        let request =
            pb::AuthRoleRevokePermissionRequest { role, key: perm.key, range_end: perm.range_end };
        return Ok(client.role_revoke_permission(request).await.map(drop)?);
    };
    let perm = Some(KeyspacePermission { keyspace, perm: Some(perm), owner: false });
    Ok(client.role_revoke_keyspace(pb::AuthRoleKeyspaceRequest { role, perm }).await.map(drop)?)
}

/// The access and the keys of a permission. Without one, they are those of an owner.
fn describe(permission: Option<&Permission>) -> [String; 2] {
    let Some(permission) = permission else { return ["owner", "all keys"].map(str::to_owned) };
    let first = text(&permission.key);
    let range = Keys { key: permission.key.clone(), range_end: permission.range_end.clone() };
    let keys = match &permission.range_end[..] {
        [0] if permission.key[..] <= [0][..] => "all keys".to_owned(),
        [] => format!("key {first}"),
        [0] => format!("from {first}"),
        _ if range == Keys::prefix(permission.key.clone()) => format!("prefix {first}"),
        end => format!("from {first} before {}", text(end)),
    };
    // tidy: allow(debug) a type of permissions is one word
    [format!("{:?}", permission.perm_type()).to_lowercase(), keys]
}

async fn show(client: &Client, names: Vec<String>, json: bool) -> Result<(), Failure> {
    let mut rows = vec![["ROLE", "KEYSPACE", "ACCESS", "KEYS"].map(str::to_owned)];
    let mut roles = Vec::new();
    for name in names {
        let role = client.role_get(pb::AuthRoleGetRequest { role: name.clone() }).await?;
        let unnamed = role.perm.iter().map(|perm| (None, describe(Some(perm))));
        let named = role.keyspace_perm.iter().map(|permission| {
            (Some(permission.keyspace.clone()), describe(permission.perm.as_ref()))
        });
        let mut permissions = Vec::new();
        for (keyspace, [access, keys]) in unnamed.chain(named) {
            permissions.push(json!({ "keyspace": keyspace, "access": access, "keys": keys }));
            rows.push([
                name.clone(),
                keyspace.unwrap_or_else(|| "(home)".to_owned()),
                access,
                keys,
            ]);
        }
        rows.extend(permissions.is_empty().then(|| [&name, "-", "-", "-"].map(str::to_owned)));
        roles.push(json!({ "name": name, "permissions": permissions }));
    }
    if json {
        return Ok(print_json(&json!({ "roles": roles }))?);
    }
    print_columns(&rows);
    Ok(())
}
