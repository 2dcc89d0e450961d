/// The node settings whose aliases or environment variables the local cluster commands need.
///
/// This target cannot import the `NodeSetting` table, which depends on the server. `SettingTableTests` checks that the
/// names agree.
enum LocalNodeSetting: String, CaseIterable, NamedSetting {
    case backups
    case onPartition = "on-partition"
    case redis
    case replicas
    case webhookSecrets = "webhook-secrets"

    var key: String { rawValue }

    var alias: String? {
        switch self {
        case .backups: nil
        case .onPartition: "on-split"
        case .redis: "registry"
        case .replicas: "copies"
        case .webhookSecrets: "callback-secrets"
        }
    }
}
