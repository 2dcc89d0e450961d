/// The settings of a node, under the three names that each has: flag, environment variable, key in a file.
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
    case registry
    case seeds
    case cluster
    case clusterKey = "cluster-key"
    case open
    case slots
    case queues
    case sync
    case ioUring = "io-uring"
    case copies
    case minCopies = "min-copies"
    case maxQueued = "max-queued"
    case maxQueuedBytes = "max-queued-bytes"
    case onSplit = "on-split"
    case tokens
    case outbound
    case callbackSecrets = "callback-secrets"
    case smtp
    case programs
    case secrets
    case keepFiles = "keep-files"
    case registerBytes = "register-bytes"
    case grafana
    case metricsQueues = "metrics-queues"
    case logLevel = "log-level"
    case logFormat = "log-format"

    /// The key in a file.
    package var key: String { rawValue }
    package var flag: String { "--" + rawValue }
    package var environmentName: String { Self.environmentPrefix + rawValue.uppercased().replacing("-", with: "_") }

    package static let environmentPrefix = "APUS_"

    /// Environment variables that have the prefix but are not node settings: the local cluster's directory, the URL and
    /// token of client commands, and the command name shown in hints.
    package static let otherEnvironmentNames: Set<String> = ["APUS_HOME", "APUS_URL", "APUS_TOKEN", "APUS_CALLED_AS"]

    package init?(environmentName: String) {
        guard let setting = Self.allCases.first(where: { $0.environmentName == environmentName }) else { return nil }
        self = setting
    }
}
