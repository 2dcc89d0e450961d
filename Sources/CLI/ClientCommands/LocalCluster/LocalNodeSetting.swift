import Foundation

/// The node settings whose aliases or environment variables the local cluster commands need.
///
/// This target cannot import the `NodeSetting` table, which depends on the server. `SettingTableTests` checks that the
/// names agree.
enum LocalNodeSetting: String, CaseIterable, NamedSetting {
    case backups
    case maxMemory = "max-memory"
    case onPartition = "on-partition"
    case redis
    case replicas
    case webhookSecrets = "webhook-secrets"

    var key: String { rawValue }

    var alias: String? {
        switch self {
        case .backups, .maxMemory: nil
        case .onPartition: "on-split"
        case .redis: "registry"
        case .replicas: "copies"
        case .webhookSecrets: "callback-secrets"
        }
    }

    /// The value that nodes inherit from this process's environment, or nil if there is none.
    var environmentValue: String? {
        [environmentName, releasedEnvironmentName].compactMap { ProcessInfo.processInfo.environment[$0] }
            .first { !$0.isEmpty }
    }
}
