//! The action of each RPC, over gRPC, JSON and WebSockets alike. It is checked before the service gets the request.

use quorate_etcd::rpc::Rpc;
use quorate_frontend::auth::Action;

/// Whether a call only keeps or gives back what its sender has. No rate refuses that.
pub(super) fn keeps_or_frees(rpc: Rpc) -> bool {
    matches!(rpc, Rpc::LeaseKeepAlive | Rpc::LeaseRevoke | Rpc::Unlock | Rpc::Resign | Rpc::Compact)
}

/// `None` if the permissions depend on the message. The service then passes its caller to the frontend, which checks the request.
/// Only methods of the frontend that take a `Call` check it.
pub(super) fn action(rpc: Rpc) -> Option<Action<'static>> {
    match rpc {
        Rpc::Range
        | Rpc::RangeStream
        | Rpc::Put
        | Rpc::DeleteRange
        | Rpc::Txn
        | Rpc::Compact
        | Rpc::Watch
        | Rpc::LeaseGrant
        | Rpc::LeaseRevoke
        | Rpc::LeaseKeepAlive
        | Rpc::LeaseTimeToLive
        | Rpc::LeaseLeases
        | Rpc::Lock
        | Rpc::Unlock
        | Rpc::Campaign
        | Rpc::Proclaim
        | Rpc::Leader
        | Rpc::Observe
        | Rpc::Resign
        | Rpc::Alarm
        | Rpc::UserGet
        | Rpc::RoleGet => None,
        Rpc::Authenticate | Rpc::AuthStatus | Rpc::HealthCheck | Rpc::HealthWatch => Some(Action::Public),
        Rpc::MemberList => Some(Action::ListMembers),
        Rpc::Status => Some(Action::Status),
        Rpc::MemberAdd
        | Rpc::MemberRemove
        | Rpc::MemberUpdate
        | Rpc::MemberPromote
        | Rpc::Defragment
        | Rpc::Hash
        | Rpc::HashKv
        | Rpc::Snapshot
        | Rpc::MoveLeader
        | Rpc::Downgrade
        | Rpc::AuthEnable
        | Rpc::AuthDisable
        | Rpc::UserAdd
        | Rpc::UserList
        | Rpc::UserDelete
        | Rpc::UserChangePassword
        | Rpc::UserGrantRole
        | Rpc::UserRevokeRole
        | Rpc::RoleAdd
        | Rpc::RoleList
        | Rpc::RoleDelete
        | Rpc::RoleGrantPermission
        | Rpc::RoleRevokePermission => Some(Action::Administer(rpc.names().1)),
    }
}
