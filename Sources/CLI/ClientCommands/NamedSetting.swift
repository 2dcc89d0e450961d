package import ArgumentParser

/// The names of a node setting, from which its flags and environment variables are derived.
package protocol NamedSetting {
    /// The documented name, as written in the configuration file.
    var key: String { get }
    /// The name under which the setting was first released, if it has been renamed since. Nodes accept both names.
    var alias: String? { get }
}

extension NamedSetting {
    package var flag: String { "--" + key }
    package var environmentName: String { Self.environmentName(for: key) }

    /// The name that every release accepts. `up` uses this name in its saved state and for the nodes that it starts.
    package var releasedKey: String { alias ?? key }
    package var releasedFlag: String { "--" + releasedKey }
    package var releasedEnvironmentName: String { Self.environmentName(for: releasedKey) }

    /// The help text of `releasedFlag`.
    package var aliasHelp: ArgumentHelp { ArgumentHelp("Alias of \(flag).", valueName: "value") }

    package static var environmentPrefix: String { "APUS_" }

    private static func environmentName(for key: String) -> String {
        environmentPrefix + key.uppercased().replacing("-", with: "_")
    }
}
