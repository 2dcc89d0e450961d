import ApusClientCommands

/// One node setting: its names, its format, its default, and the field of `NodeSettings` that stores its value.
///
/// A setting can be given as a flag, an environment variable or a key in the configuration file. All settings are
/// declared in `NodeSetting+Table.swift`.
struct NodeSetting: NamedSetting, Sendable {
    typealias Field<Value> = any WritableKeyPath<NodeSettings, Value> & Sendable

    let key: String
    let alias: String?
    /// The kind of path that the setting holds. Nil if the value is never a path.
    let pathKind: SettingPathKind?
    /// Parses the input and stores the value in the reader's settings. Stores the default if the input is nil or invalid.
    let read: @Sendable (SettingInput?, inout SettingReader) -> Void
    /// Returns the stored value in input syntax, without secrets. Nil if there is no value.
    let display: @Sendable (NodeSettings) -> String?
    /// Returns the stored value as a number without a unit suffix. Returns nil for settings that are not shown with a
    /// unit.
    let plainNumber: @Sendable (NodeSettings) -> String?

    /// Declares a setting with a constant default.
    init<Value: Sendable>(
        _ key: String, alias: String? = nil, _ field: Field<Value>, _ format: SettingFormat<Value>, default value: Value
    ) {
        self.init(key, alias: alias, field, format, defaultFrom: { _ in value })
    }

    /// Declares a setting whose default depends on the machine, or on settings that come earlier in `parsingOrder`.
    init<Value: Sendable>(
        _ key: String, alias: String? = nil, _ field: Field<Value>, _ format: SettingFormat<Value>,
        defaultFrom makeDefault: @escaping @Sendable (SettingReader) -> Value
    ) {
        self.key = key
        self.alias = alias
        pathKind = format.pathKind
        read = { input, reader in
            let value = input.flatMap { format.parse($0, &reader) } ?? makeDefault(reader)
            reader.settings[keyPath: field] = value
        }
        display = { format.display($0[keyPath: field]) }
        plainNumber = { format.plainNumber?($0[keyPath: field]) }
    }

    /// Whether the value is a path, or may be one.
    var isPath: Bool { pathKind != nil }
    var isCreatedDirectory: Bool { pathKind == .createdDirectory }

    /// Returns the message for a secret that was passed as a flag. The message does not quote the secret.
    func secretInFlagMessage(secretKind: String, origin: SettingOrigin) -> String {
        "\(origin): \(secretKind) on the command line is visible to every user of this machine; put the value in a file and "
            + "pass its path, or set \(environmentName)"
    }
}

extension NodeSetting: Hashable {
    static func == (left: NodeSetting, right: NodeSetting) -> Bool { left.key == right.key }
    func hash(into hasher: inout Hasher) { hasher.combine(key) }
}

extension NodeSetting {
    /// The documented names, followed by their aliases.
    static var allKeys: [String] { all.map(\.key) + all.compactMap(\.alias) }

    /// Finds a setting by either of its names.
    init?(key: String) {
        guard let setting = Self.all.first(where: { $0.key == key || $0.alias == key }) else { return nil }
        self = setting
    }

    /// Finds a setting by either of its environment variables.
    init?(environmentName name: String) {
        guard let setting = Self.all.first(where: { $0.environmentName == name || $0.releasedEnvironmentName == name })
        else { return nil }
        self = setting
    }
}
