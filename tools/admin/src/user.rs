//! `quorate user`: users with their roles and home keyspaces.

use crate::role;
use base64::Engine;
use base64::prelude::BASE64_URL_SAFE_NO_PAD as BASE64;
use clap::Subcommand;
use quorate_client::{Client, pb};
use quorate_command::confirmation::Confirmation;
use quorate_command::connection::{ConnectionArgs, block_on};
use quorate_command::failure::Failure;
use quorate_command::output::{print_columns, print_json};
use quorate_proto::authpb::{KeyspacePermission, UserAddOptions};
use serde_json::{Value, json};

/// Create, list and change users, and give them home keyspaces
#[derive(clap::Args, Debug)]
#[command(arg_required_else_help = true)]
#[command(after_help = "Examples:
  quorate user create shop --home shop-config --home shop-cache --owner
  quorate user create ann:PASSWORD --role readers
  quorate user list
  quorate user home ann shop-config

Clients of a user with a home use that keyspace without selecting it, and see nothing else of the cluster. Users count once access control is enabled, as it is in a cluster from `quorate init`.")]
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
    Create(Create),
    /// List the users with their roles and homes
    #[command(after_help = "Example:\n  quorate user list")]
    List,
    /// Show the roles and the homes of a user
    #[command(after_help = "Example:\n  quorate user show ann")]
    Show {
        /// Name of the user
        name: String,
    },
    /// Replace the home keyspaces of a user, who must then log in again
    #[command(after_help = "Example:\n  quorate user home ann shop shop-jobs")]
    Home {
        /// Name of the user
        name: String,
        /// At most one with etcd keys, and one with Redis data
        #[arg(value_name = "KEYSPACE", required_unless_present = "none")]
        homes: Vec<String>,
        /// Remove the homes, so that the user has the shared keyspaces, and sees the state of the
        /// cluster
        #[arg(long, conflicts_with = "homes")]
        none: bool,
    },
    /// Give a user a role
    #[command(after_help = "Example:\n  quorate user grant ann readers")]
    Grant {
        /// Name of the user
        name: String,
        /// Name of the role
        role: String,
    },
    /// Take a role from a user
    #[command(after_help = "Example:\n  quorate user revoke ann readers")]
    Revoke {
        /// Name of the user
        name: String,
        /// Name of the role
        role: String,
    },
    Passwd(Passwd),
    /// Enable access control. The user root must have the role root
    #[command(after_help = "Example:\n  quorate user enable")]
    Enable,
    /// Disable access control. Users and roles stay
    #[command(after_help = "Example:\n  quorate user disable")]
    Disable {
        #[command(flatten)]
        confirmation: Confirmation,
    },
    /// Delete a user
    #[command(after_help = "Example:\n  quorate user delete ann")]
    Delete {
        /// Name of the user
        name: String,
        #[command(flatten)]
        confirmation: Confirmation,
    },
}

/// Create a user
#[derive(clap::Args, Debug)]
#[command(after_help = "Example:\n  quorate user create shop --home shop --home shop-jobs --owner")]
struct Create {
    /// Without a password, a random one is printed
    #[arg(value_name = "NAME[:PASSWORD]")]
    login: String,
    /// The user logs in only with a client certificate whose common name is NAME
    #[arg(long)]
    no_password: bool,
    /// A home keyspace: at most one with etcd keys, and one with Redis data
    #[arg(long = "home", value_name = "KEYSPACE")]
    homes: Vec<String>,
    /// Give the user a new role with the same name, which owns the homes
    #[arg(long, requires = "homes")]
    owner: bool,
    /// A role of the user
    #[arg(long = "role", value_name = "ROLE")]
    roles: Vec<String>,
}

/// Change the password of a user, at once or without an outage
#[derive(clap::Args, Debug)]
#[command(after_help = "Examples:
  quorate user passwd ann
  quorate user passwd shop --add
  quorate user passwd shop --remove-old

Without a flag, the new password replaces all others, and all clients of the user must log in again.

To rotate a password without an outage, add the new one, and give it to the clients. `quorate status` shows where the old one is still used. Then remove it.")]
struct Passwd {
    /// Without a password, a random one is printed
    #[arg(value_name = "NAME[:PASSWORD]")]
    login: String,
    /// Add a second password. The old one and its logins stay valid
    #[arg(long)]
    add: bool,
    /// Remove the older one of two passwords. Clients that have logged in with it are disconnected
    #[arg(long, conflicts_with = "add")]
    remove_old: bool,
}

impl Args {
    pub fn run(self) -> Result<(), Failure> {
        block_on(async {
            let client = self.connection.client()?;
            let (name, password) = match self.command {
                Command::List => return list(&client, self.json).await,
                Command::Enable => return set_enabled(&client, true, self.json).await,
                Command::Disable { confirmation } => {
                    confirmation.ask("Every client can then read and change all data. Clients with a home use the default keyspaces instead.")?;
                    return set_enabled(&client, false, self.json).await;
                }
                Command::Delete { name, confirmation } => {
                    let roles = cell(&describe(&client, name.clone()).await?["roles"]);
                    confirmation.ask(&format!(
                        "User {name} (roles: {roles}) loses its password and all access. Its keys stay."
                    ))?;
                    delete(&client, &name).await?;
                    return role::deleted("user", &name, self.json);
                }
                Command::Create(add) => add.run(&client).await?,
                Command::Passwd(passwd) => return passwd.run(&client, self.json).await,
                Command::Show { name } => (name, None),
                Command::Home { name, homes, .. } => {
                    client
                        .user_set_homes(pb::AuthUserSetHomesRequest { name: name.clone(), homes })
                        .await?;
                    (name, None)
                }
                Command::Grant { name, role } => {
                    client
                        .user_grant_role(pb::AuthUserGrantRoleRequest { user: name.clone(), role })
                        .await?;
                    (name, None)
                }
                Command::Revoke { name, role } => {
                    client
                        .user_revoke_role(pb::AuthUserRevokeRoleRequest {
                            name: name.clone(),
                            role,
                        })
                        .await?;
                    (name, None)
                }
            };

            let mut user = describe(&client, name).await?;
            user["password"] = json!(password);
            print(&user, self.json)
        })
    }
}

/// Deletes a user, and the role that `--owner` has created for it.
async fn delete(client: &Client, name: &str) -> Result<(), Failure> {
    let has_own_role = is_only_owner(client, name).await?;
    client.user_delete(pb::AuthUserDeleteRequest { name: name.into() }).await?;
    if has_own_role {
        client.role_delete(pb::AuthRoleDeleteRequest { role: name.into() }).await?;
    }
    Ok(())
}

/// Whether the role with the name of this user only owns keyspaces, and no other user has it.
async fn is_only_owner(client: &Client, name: &str) -> Result<bool, Failure> {
    let has_role = async |user: &str| {
        client
            .user_get(pb::AuthUserGetRequest { name: user.into() })
            .await
            .map(|user| user.roles.iter().any(|role| role == name))
    };
    if name == "root" || !has_role(name).await? {
        return Ok(false);
    }
    let role = client.role_get(pb::AuthRoleGetRequest { role: name.into() }).await?;
    if !role.perm.is_empty() || !role.keyspace_perm.iter().all(|permission| permission.owner) {
        return Ok(false);
    }
    for other in client.user_list(pb::AuthUserListRequest {}).await?.users {
        if other != name && has_role(&other).await? {
            return Ok(false);
        }
    }
    Ok(true)
}

impl Passwd {
    async fn run(self, client: &Client, json: bool) -> Result<(), Failure> {
        if self.remove_old {
            if self.login.contains(':') {
                return Err(Failure::Usage(
                    "--remove-old needs a name without a password".to_owned(),
                ));
            }
            let request = pb::AuthUserRemoveOldPasswordRequest { name: self.login.clone() };
            client.user_remove_old_password(request).await?;
            if json {
                return Ok(print_json(&json!({ "name": self.login }))?);
            }
            println!("removed the old password of user {}", self.login);
            return Ok(());
        }

        let (name, password, drawn) = credentials(&self.login)?;
        let request = pb::AuthUserChangePasswordRequest {
            name: name.clone(),
            password,
            ..Default::default()
        };
        if self.add {
            client.user_add_password(request).await?;
        } else {
            client.user_change_password(request).await?;
        }
        // The login of this command may have ended with the old password, so it reads nothing more.
        print(&json!({ "name": name, "password": drawn }), json)
    }
}

impl Create {
    /// Returns the name, and the password if it is random. After an error, the user does not exist.
    async fn run(self, client: &Client) -> Result<(String, Option<String>), Failure> {
        if self.no_password && self.login.contains(':') {
            return Err(Failure::Usage("--no-password needs a name without a password".to_owned()));
        }
        let (name, password, drawn) = credentials(&self.login)?;
        let options = Some(UserAddOptions { no_password: self.no_password });
        client
            .user_add(pb::AuthUserAddRequest {
                name: name.clone(),
                password,
                options,
                ..Default::default()
            })
            .await?;
        if let Err(failure) = self.set_homes_and_roles(client, &name).await {
            let undone = client.user_delete(pb::AuthUserDeleteRequest { name: name.clone() }).await;
            let state = if undone.is_ok() {
                "was not added"
            } else {
                "is incomplete: delete it, and try again"
            };
            return Err(Failure::new(format!("{failure}; user {name} {state}")));
        }
        Ok((name, drawn.filter(|_| !self.no_password)))
    }

    /// The homes come first: without them, the roles would count in the shared keyspaces.
    async fn set_homes_and_roles(&self, client: &Client, name: &str) -> Result<(), Failure> {
        let grant = |role: &str| {
            client.user_grant_role(pb::AuthUserGrantRoleRequest {
                user: name.into(),
                role: role.into(),
            })
        };
        if !self.homes.is_empty() {
            client
                .user_set_homes(pb::AuthUserSetHomesRequest {
                    name: name.into(),
                    homes: self.homes.clone(),
                })
                .await?;
        }
        for role in &self.roles {
            grant(role).await?;
        }
        if !self.owner {
            return Ok(());
        }
        let advice = format!(
            "--owner creates the role {name}: if it exists, use --role {name}, or delete it first"
        );
        client
            .role_add(pb::AuthRoleAddRequest { name: name.into() })
            .await
            .map_err(|error| Failure::new(format!("{error}; {advice}")))?;
        for keyspace in self.homes.iter().cloned() {
            let perm = Some(KeyspacePermission { keyspace, perm: None, owner: true });
            if let Err(error) = client
                .role_grant_keyspace(pb::AuthRoleKeyspaceRequest { role: name.into(), perm })
                .await
            {
                drop(client.role_delete(pb::AuthRoleDeleteRequest { role: name.into() }).await);
                return Err(error.into());
            }
        }
        Ok(grant(name).await.map(drop)?)
    }
}

/// The name and the password. The password is also the third value if it is random.
fn credentials(login: &str) -> Result<(String, String, Option<String>), Failure> {
    match login.split_once(':') {
        Some((_, "")) => Err(Failure::Usage(
            "the password is empty: leave out the colon to get a random one".to_owned(),
        )),
        Some((name, password)) => Ok((name.to_owned(), password.to_owned(), None)),
        None => {
            let mut random = [0; 18];
            getrandom::fill(&mut random)
                .map_err(|_| Failure::new("the operating system provides no random numbers"))?;
            let password = BASE64.encode(random).replace(['-', '_'], "x");
            Ok((login.to_owned(), password.clone(), Some(password)))
        }
    }
}

async fn describe(client: &Client, name: String) -> Result<Value, Failure> {
    let user = client.user_get(pb::AuthUserGetRequest { name: name.clone() }).await?;
    Ok(json!({ "name": name, "homes": user.homes, "roles": user.roles }))
}

/// A text, or a list of texts.
fn cell(value: &Value) -> String {
    match value {
        Value::Array(names) if names.is_empty() => "-".to_owned(),
        Value::Array(names) => names.iter().map(cell).collect::<Vec<_>>().join(","),
        name => name.as_str().unwrap_or_default().to_owned(),
    }
}

fn print(user: &Value, json: bool) -> Result<(), Failure> {
    if json {
        return Ok(print_json(user)?);
    }
    let fields =
        ["name", "homes", "roles", "password"].into_iter().filter(|field| !user[field].is_null());
    print_columns(&fields.map(|field| [field.to_owned(), cell(&user[field])]).collect::<Vec<_>>());
    Ok(())
}

async fn list(client: &Client, json: bool) -> Result<(), Failure> {
    let mut users = Vec::new();
    for name in client.user_list(pb::AuthUserListRequest {}).await?.users {
        users.push(describe(client, name).await?);
    }
    if json {
        return Ok(print_json(&json!({ "users": users }))?);
    }
    let rows = users.iter().map(|user| ["name", "homes", "roles"].map(|field| cell(&user[field])));
    print_columns(
        &[["NAME", "HOMES", "ROLES"].map(str::to_owned)]
            .into_iter()
            .chain(rows)
            .collect::<Vec<_>>(),
    );
    Ok(())
}

async fn set_enabled(client: &Client, is_enabled: bool, json: bool) -> Result<(), Failure> {
    if is_enabled {
        client.auth_enable(pb::AuthEnableRequest {}).await?;
    } else {
        client.auth_disable(pb::AuthDisableRequest {}).await?;
    }
    if json {
        println!("{}", json!({ "enabled": is_enabled }));
    } else {
        println!("access control is {}", if is_enabled { "enabled" } else { "disabled" });
    }
    Ok(())
}
