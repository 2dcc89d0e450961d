package import ArgumentParser

/// A node setting, which can be given as a flag, an environment variable or a key in the configuration file.
///
/// The raw value is the name under which the setting was first released. If `key` differs, both names are accepted.
package enum NodeSetting: String, CaseIterable, Sendable {
    case name
    case http
    case peer
    case gossip
    case advertise
    case readOnly = "read-only"
    case httpCertificate = "http-certificate"
    case httpCertificateKey = "http-certificate-key"
    case publicURL = "public-url"
    case data
    case work
    case backups
    case redis = "registry"
    case seeds
    case cluster
    case clusterKey = "cluster-key"
    case trustedNetwork = "open"
    case slots
    case queues
    case sync
    case ioUring = "io-uring"
    case replicas = "copies"
    case minReplicas = "min-copies"
    case maxQueued = "max-queued"
    case maxQueuedBytes = "max-queued-bytes"
    case onPartition = "on-split"
    case tokens
    case outbound
    case webhookSecrets = "callback-secrets"
    case smtp
    case programs
    case secrets
    case fileRetention = "keep-files"
    case archiveSize = "register-bytes"
    case grafana
    case metricsQueues = "metrics-queues"
    case logLevel = "log-level"
    case logFormat = "log-format"

    /// The documented name, as written in the configuration file.
    package var key: String {
        switch self {
        case .redis: "redis"
        case .trustedNetwork: "trusted-network"
        case .replicas: "replicas"
        case .minReplicas: "min-replicas"
        case .onPartition: "on-partition"
        case .webhookSecrets: "webhook-secrets"
        case .fileRetention: "file-retention"
        case .archiveSize: "archive-size"
        default: rawValue
        }
    }

    package var flag: String { "--" + key }
    package var environmentName: String { Self.environmentName(for: key) }

    /// The name that every release accepts. `up` uses this name in its saved state and for the nodes that it starts.
    package var releasedKey: String { rawValue }
    package var releasedFlag: String { "--" + releasedKey }
    package var releasedEnvironmentName: String { Self.environmentName(for: releasedKey) }

    /// The help text of `releasedFlag`.
    package var aliasHelp: ArgumentHelp { ArgumentHelp("Alias of \(flag).", valueName: "value") }

    private static func environmentName(for key: String) -> String {
        environmentPrefix + key.uppercased().replacing("-", with: "_")
    }

    package static let environmentPrefix = "APUS_"

    /// Environment variables that have the prefix but are not node settings: the local cluster's directory, the URL and
    /// token of client commands, and the command name shown in hints.
    package static let otherEnvironmentNames: Set<String> = ["APUS_HOME", "APUS_URL", "APUS_TOKEN", "APUS_CALLED_AS"]

    /// Finds a setting by either of its names.
    package init?(key: String) {
        guard let setting = Self.allCases.first(where: { [$0.key, $0.releasedKey].contains(key) }) else { return nil }
        self = setting
    }

    /// Finds a setting by either of its environment variables.
    package init?(environmentName name: String) {
        guard
            let setting = Self.allCases.first(where: {
                [$0.environmentName, $0.releasedEnvironmentName].contains(name)
            })
        else { return nil }
        self = setting
    }
}
