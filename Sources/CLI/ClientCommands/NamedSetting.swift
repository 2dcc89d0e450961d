package import ArgumentParser

/// The names of a node setting, from which its flags and environment variables are derived.
package protocol NamedSetting {
    /// The documented name, as written in the configuration file.
    var key: String { get }
    /// The setting's original name, which nodes still accept. Nil if the setting was never renamed.
    var alias: String? { get }
}

extension NamedSetting {
    package var flag: String { "--" + key }
    package var environmentName: String { Self.environmentName(for: key) }

    /// The setting's original name, which every release accepts. The `up` command uses this name in its saved state and
    /// when it starts nodes.
    package var releasedKey: String { alias ?? key }
    package var releasedFlag: String { "--" + releasedKey }
    package var releasedEnvironmentName: String { Self.environmentName(for: releasedKey) }

    /// The help text for the flag that has the setting's former name.
    package var aliasHelp: ArgumentHelp { ArgumentHelp("Alias of \(flag).", valueName: "value") }

    package static var environmentPrefix: String { "APUS_" }

    private static func environmentName(for key: String) -> String {
        environmentPrefix + key.uppercased().replacing("-", with: "_")
    }
}
