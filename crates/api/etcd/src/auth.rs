//! The Auth service. The calls that need the role `root` are checked before they arrive here (`http/permission`), so nobody else can
//! make the node hash a new password.

use quorate_control::auth::{Access, Change, KeyRange, ROOT, Refusal};
use quorate_etcd_messages::authpb::{Permission, permission::Type};
use quorate_etcd_messages::etcdserverpb::{self as pb, auth_server};
use quorate_frontend::Frontend;
use quorate_frontend::auth::{Action, Caller};
use tonic::{Request, Response, Status};

use super::call;
use super::convert::header;
use super::errors::{EtcdError, OrStatus};

/// The Auth service.
#[derive(Clone, Debug)]
pub struct Auth(pub Frontend);

type Answer<T> = Result<Response<T>, Status>;

impl Auth {
    fn header(&self) -> Option<pb::ResponseHeader> {
        Some(header(&self.0, self.0.keyspace.revision()))
    }

    async fn change(&self, caller: &Caller, change: Change) -> Result<Option<pb::ResponseHeader>, Status> {
        self.0.users.change(caller, change).await.or_status()?;
        Ok(self.header())
    }
}

#[tonic::async_trait]
impl auth_server::Auth for Auth {
    async fn auth_enable(&self, request: Request<pb::AuthEnableRequest>) -> Answer<pb::AuthEnableResponse> {
        self.0.users.enable_auth(&call::caller(&request)).await.or_status()?;
        Ok(Response::new(pb::AuthEnableResponse { header: self.header() }))
    }

    async fn auth_disable(&self, request: Request<pb::AuthDisableRequest>) -> Answer<pb::AuthDisableResponse> {
        let header = self.change(&call::caller(&request), Change::Disable).await?;
        Ok(Response::new(pb::AuthDisableResponse { header }))
    }

    async fn auth_status(&self, _: Request<pb::AuthStatusRequest>) -> Answer<pb::AuthStatusResponse> {
        let (enabled, auth_revision) = self.0.users.status().await.or_status()?;
        Ok(Response::new(pb::AuthStatusResponse { header: self.header(), enabled, auth_revision }))
    }

    async fn authenticate(&self, request: Request<pb::AuthenticateRequest>) -> Answer<pb::AuthenticateResponse> {
        let (caller, request) = split(request);
        let token = self.0.auth.log_in(&caller, &request.name, request.password.as_bytes()).await.or_status()?;
        Ok(Response::new(pb::AuthenticateResponse { header: self.header(), token }))
    }

    async fn user_add(&self, request: Request<pb::AuthUserAddRequest>) -> Answer<pb::AuthUserAddResponse> {
        let (caller, request) = split(request);
        let hash = match request.options {
            Some(options) if options.no_password => None,
            // etcd ignores a hash here, and gives the user the empty password.
            _ => Some(self.0.auth.hash_password(&request.password, &request.hashed_password).await.or_status()?),
        };
        let header = self.change(&caller, Change::AddUser(request.name, hash)).await?;
        Ok(Response::new(pb::AuthUserAddResponse { header }))
    }

    async fn user_get(&self, request: Request<pb::AuthUserGetRequest>) -> Answer<pb::AuthUserGetResponse> {
        let (call, name) = (call::with_caller(&self.0, &request).or_status()?, request.into_inner().name);
        self.0.gate.authorize(&call, Action::ShowUser(&name)).await.or_status()?;
        let table = self.0.users.table().await.or_status()?;
        let roles = table.users.get(&name).ok_or(Refusal::UserNotFound).or_status()?.roles.iter().cloned().collect();
        Ok(Response::new(pb::AuthUserGetResponse { header: self.header(), roles }))
    }

    async fn user_list(&self, _: Request<pb::AuthUserListRequest>) -> Answer<pb::AuthUserListResponse> {
        let users = self.0.users.table().await.or_status()?.users.keys().cloned().collect();
        Ok(Response::new(pb::AuthUserListResponse { header: self.header(), users }))
    }

    async fn user_delete(&self, request: Request<pb::AuthUserDeleteRequest>) -> Answer<pb::AuthUserDeleteResponse> {
        let (caller, request) = split(request);
        let header = self.change(&caller, Change::DeleteUser(request.name)).await?;
        Ok(Response::new(pb::AuthUserDeleteResponse { header }))
    }

    async fn user_change_password(
        &self,
        request: Request<pb::AuthUserChangePasswordRequest>,
    ) -> Answer<pb::AuthUserChangePasswordResponse> {
        let (caller, request) = split(request);
        let hash = self.0.auth.hash_password(&request.password, &request.hashed_password).await.or_status()?;
        let header = self.change(&caller, Change::SetPassword(request.name, hash)).await?;
        Ok(Response::new(pb::AuthUserChangePasswordResponse { header }))
    }

    async fn user_grant_role(
        &self,
        request: Request<pb::AuthUserGrantRoleRequest>,
    ) -> Answer<pb::AuthUserGrantRoleResponse> {
        let (caller, request) = split(request);
        let header = self.change(&caller, Change::GrantRole(request.user, request.role)).await?;
        Ok(Response::new(pb::AuthUserGrantRoleResponse { header }))
    }

    async fn user_revoke_role(
        &self,
        request: Request<pb::AuthUserRevokeRoleRequest>,
    ) -> Answer<pb::AuthUserRevokeRoleResponse> {
        let (caller, request) = split(request);
        let header = self.change(&caller, Change::RevokeRole(request.name, request.role)).await?;
        Ok(Response::new(pb::AuthUserRevokeRoleResponse { header }))
    }

    async fn role_add(&self, request: Request<pb::AuthRoleAddRequest>) -> Answer<pb::AuthRoleAddResponse> {
        let (caller, request) = split(request);
        let header = self.change(&caller, Change::AddRole(request.name)).await?;
        Ok(Response::new(pb::AuthRoleAddResponse { header }))
    }

    async fn role_get(&self, request: Request<pb::AuthRoleGetRequest>) -> Answer<pb::AuthRoleGetResponse> {
        let (call, name) = (call::with_caller(&self.0, &request).or_status()?, request.into_inner().role);
        self.0.gate.authorize(&call, Action::ShowRole(&name)).await.or_status()?;
        let table = self.0.users.table().await.or_status()?;
        let role = table.roles.get(&name).ok_or(Refusal::RoleNotFound).or_status()?;
        let all = KeyRange { key: "".into(), range_end: "\0".into() };
        let perm = if name == ROOT {
            vec![permission((&all, &Access::ReadWrite))]
        } else {
            role.permissions.iter().map(permission).collect()
        };
        Ok(Response::new(pb::AuthRoleGetResponse { header: self.header(), perm }))
    }

    async fn role_list(&self, _: Request<pb::AuthRoleListRequest>) -> Answer<pb::AuthRoleListResponse> {
        let roles = self.0.users.table().await.or_status()?.roles.keys().cloned().collect();
        Ok(Response::new(pb::AuthRoleListResponse { header: self.header(), roles }))
    }

    async fn role_delete(&self, request: Request<pb::AuthRoleDeleteRequest>) -> Answer<pb::AuthRoleDeleteResponse> {
        let (caller, request) = split(request);
        let header = self.change(&caller, Change::DeleteRole(request.role)).await?;
        Ok(Response::new(pb::AuthRoleDeleteResponse { header }))
    }

    async fn role_grant_permission(
        &self,
        request: Request<pb::AuthRoleGrantPermissionRequest>,
    ) -> Answer<pb::AuthRoleGrantPermissionResponse> {
        let (caller, request) = split(request);
        let Permission { perm_type, key, range_end } = request.perm.ok_or(EtcdError::PermissionNotGiven)?;
        let access = match Type::try_from(perm_type).map_err(|_| EtcdError::PermissionNotGiven)? {
            Type::Read => Access::Read,
            Type::Write => Access::Write,
            Type::Readwrite => Access::ReadWrite,
        };
        // Copies, so that the table does not keep the buffer of the request.
        let range = KeyRange { key: key.to_vec().into(), range_end: range_end.to_vec().into() };
        let header = self.change(&caller, Change::GrantPermission(request.name, range, access)).await?;
        Ok(Response::new(pb::AuthRoleGrantPermissionResponse { header }))
    }

    async fn role_revoke_permission(
        &self,
        request: Request<pb::AuthRoleRevokePermissionRequest>,
    ) -> Answer<pb::AuthRoleRevokePermissionResponse> {
        let (caller, request) = split(request);
        let range = KeyRange { key: request.key, range_end: request.range_end };
        let header = self.change(&caller, Change::RevokePermission(request.role, range)).await?;
        Ok(Response::new(pb::AuthRoleRevokePermissionResponse { header }))
    }
}

fn split<T>(request: Request<T>) -> (Caller, T) {
    (call::caller(&request), request.into_inner())
}

fn permission((range, access): (&KeyRange, &Access)) -> Permission {
    let kind = match access {
        Access::Read => Type::Read,
        Access::Write => Type::Write,
        Access::ReadWrite => Type::Readwrite,
    };
    Permission { perm_type: kind.into(), key: range.key.clone(), range_end: range.range_end.clone() }
}
