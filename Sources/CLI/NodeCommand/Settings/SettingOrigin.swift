/// The source of a setting's value. Later cases take precedence over earlier ones.
enum SettingOrigin: Hashable, Sendable, CustomStringConvertible {
    case defaultValue
    case file(path: String, line: Int)
    case environment(String)
    case flag(String)

    var description: String {
        switch self {
        case .defaultValue: "default"
        case .file(let path, let line): "\(path):\(line)"
        case .environment(let name): name
        case .flag(let flag): flag
        }
    }

    /// Returns whether both origins are flags, both are environment variables, or both are lines of the file.
    func isSameSource(as other: SettingOrigin) -> Bool {
        switch (self, other) {
        case (.file, .file), (.environment, .environment), (.flag, .flag): true
        default: false
        }
    }
}

/// The error for invalid settings. It lists every problem, not only the first.
struct SettingsError: Error, Equatable, CustomStringConvertible {
    var problems: [String]

    var description: String {
        let text =
            problems.count == 1
            ? problems[0]
            : "\(problems.count) problems:\n" + problems.map { "  " + $0 }.joined(separator: "\n")
        // Mask cluster keys. The messages quote invalid values, and the user may have passed a cluster key to the wrong
        // setting.
        return text.replacing(/apuskey_[A-Za-z0-9_-]+/, with: "apuskey_***")
    }
}
