import ApusClientCommands
import ApusHTTPAPI
import ApusNodeCore
import ApusNodeHost
import ApusPrimitives
import ApusRegistry
import ApusTaskHandlers
import Logging

/// The validated settings of `apus node`: the node's own configuration, and the settings of the servers, handlers and
/// log that `NodeRunner` builds around it. `NodeSetting+Table.swift` gives the names, ranges and defaults.
struct NodeSettings: Sendable {
    /// The node's configuration as the operator gave it. The seeds and any `auto` values, for the name or the
    /// advertised host, are resolved later during startup.
    var configuration: NodeConfiguration
    /// The HTTPS certificate file, used by both the normal and the read-only HTTP listener. Nil if clients use plain
    /// HTTP.
    var httpCertificate: String?
    /// The file with the certificate's private key. Nil if clients use plain HTTP.
    var httpCertificateKey: String?
    /// The URLs at which browsers reach the node through its proxies.
    var publicURL: [WebOrigin] = []
    /// The directory for scheduled backups.
    var backups = ""
    /// The Redis registry. Without one, nodes find each other through seeds and store results themselves.
    var redis = ValueOrFile<RedisURL>()
    /// The cluster key. If nil, other nodes can join without authentication.
    var clusterKey: ClusterKeySetting?
    /// The addresses that handlers may connect to.
    var outbound = OutboundPolicy.private
    /// The webhook signing secrets. Without them, the node rejects tasks with webhooks.
    var webhookSecrets = ValueOrFile<WebhookSecrets>()
    /// The mail server for `email` tasks. Without one, emails are written to the outbox directory.
    var mailServer = ValueOrFile<MailServer>()
    /// The directory of the programs that `exec` tasks may run. Nil if there is none.
    var programs: String?
    /// The directory of the secrets that tasks may reference. Nil if there is none.
    var secrets: SecretDirectory?
    /// The minimum level of logged events at startup.
    var logLevel = Logger.Level.info
    var logFormat = LogFormat.Choice.auto
}

extension NodeSettings {
    /// Parses and validates the given values, and applies defaults for the rest. Throws one error that lists every
    /// problem.
    init(_ sources: SettingSources, processors: Int, memoryLimit: Int? = nil) throws(SettingsError) {
        var reader = SettingReader(sources, processors: processors, memoryLimit: memoryLimit)
        self = try reader.parseAllSettings()
    }

    static var defaultName: NodeName {
        guard let name = NodeName("node-1") else { preconditionFailure("node-1 is a name") }
        return name
    }

    /// Settings with dummy values, which `SettingReader` uses as its initial state. Parsing overwrites every field with
    /// the given value or the setting's default.
    static var placeholder: NodeSettings {
        let address = Address(host: "", port: 0)
        return NodeSettings(
            configuration: NodeConfiguration(
                name: defaultName, cluster: "", http: address, peer: address, gossip: address, advertise: "",
                dataDirectory: "", workDirectory: "", seeds: [], slots: 0, maxQueued: 0))
    }

    /// Each setting with its value in input syntax, for `--print-config`. Settings without a value show `-`.
    var displayValues: [(setting: NodeSetting, value: String)] { NodeSetting.all.map { ($0, $0.display(self) ?? "-") } }
}

extension NodeSettings: NodeSettingsValidator {
    static func backwardCompatibleSettings(from options: [String: String]) throws(SettingsError) -> [String: String] {
        let sources = SettingSources(options: options)
        let settings = try NodeSettings(sources, processors: 1)
        return Dictionary(
            uniqueKeysWithValues: sources.values.map {
                ($0.key.releasedKey, $0.key.plainNumber(settings) ?? $0.value.text)
            })
    }
}
