/// The settings of a node, under the three names that each has: flag, environment variable, key in a file.
enum NodeSetting: String, CaseIterable, Sendable {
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
    case copies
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
    var key: String { rawValue }
    var flag: String { "--" + rawValue }
    var environmentName: String { Self.environmentPrefix + rawValue.uppercased().replacing("-", with: "_") }

    static let environmentPrefix = "APUS_"

    /// Variables with the prefix that are no settings of a node: the folder of a local cluster, the address that the
    /// client verbs ask, their token, and how the program is called.
    static let otherEnvironmentNames: Set<String> = ["APUS_HOME", "APUS_URL", "APUS_TOKEN", "APUS_CALLED_AS"]

    init?(environmentName: String) {
        guard let setting = Self.allCases.first(where: { $0.environmentName == environmentName }) else { return nil }
        self = setting
    }
}

/// Where the value of a setting came from. Greater beats lesser.
enum SettingOrigin: Hashable, Sendable, CustomStringConvertible {
    case standard
    case file(path: String, line: Int)
    case environment(String)
    case flag(String)

    var description: String {
        switch self {
        case .standard: "default"
        case .file(let path, let line): "\(path):\(line)"
        case .environment(let name): name
        case .flag(let flag): flag
        }
    }
}

/// Why a node does not start: everything that is wrong with its settings, not only the first.
struct SettingsError: Error, Equatable, CustomStringConvertible {
    var problems: [String]

    var description: String {
        let text =
            problems.count == 1
            ? problems[0]
            : "\(problems.count) settings are wrong:\n" + problems.map { "  " + $0 }.joined(separator: "\n")
        // Problems quote what was said, and a cluster key may stand in the wrong place.
        return text.replacing(/apuskey_[A-Za-z0-9_-]+/, with: "apuskey_***")
    }
}
