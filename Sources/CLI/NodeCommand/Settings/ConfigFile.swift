import ApusClientCommands

/// The syntax of the file given with `--config`.
///
///     # a comment; `;` starts one, too
///     slots = 8  # a comment after a value begins with whitespace
///     smtp = smtp://user:pa#ss@mail.example
///     data = "/mnt/disk #2"
///
/// A quoted value is taken literally, without escapes. Syntax from other formats is an error, never part of a value.
enum ConfigFile {
    struct Entry: Equatable {
        var setting: NodeSetting
        /// The name that the line uses, which may be an alias.
        var key: String
        var value: String
        /// The unparsed text after `=`, which Apus 1.2 used as the value.
        var literal: String
    }

    /// An error in one line. The message never quotes a value, which may be a secret.
    struct SyntaxError: Error, CustomStringConvertible {
        let description: String

        init(_ description: String) { self.description = description }
    }

    /// Parses one line. Returns nil for a blank line or a comment.
    static func parse(line: Substring) throws(SyntaxError) -> Entry? {
        let content = line.trimmed
        if content.isEmpty || content.hasPrefix("#") || content.hasPrefix(";") { return nil }
        let equals = content.firstIndex(of: "=")
        let key = content[..<(equals ?? content.endIndex)].trimmed
        if let match = key.prefixMatch(of: /([A-Za-z_-]+)\s*:(?!\/\/)/) {
            throw SyntaxError("use `=` instead of `:`, as in `\(match.1) = VALUE`")
        }
        try rejectInvisibleCharacters(key)
        if key.hasPrefix("[") { throw SyntaxError("sections are not supported; remove `\(key)`") }
        guard let equals else { throw SyntaxError("expected `key = value`, found `\(content)`") }
        let setting = try setting(named: key)
        let textAfterEquals = content[content.index(after: equals)...]
        return Entry(
            setting: setting, key: key.replacing("_", with: "-"),
            value: try parseValue(of: setting, in: textAfterEquals),
            literal: textAfterEquals.trimmed)
    }

    /// Looks up a setting by key. Keys may be written with `_` for `-`.
    private static func setting(named key: String) throws(SyntaxError) -> NodeSetting {
        if let setting = NodeSetting(key: key.replacing("_", with: "-")) { return setting }
        let plain = key.lowercased().replacing("_", with: "-").replacing(/^(export\s+)?(--|apus-)?/, with: "")
        if let setting = NodeSetting(key: plain) {
            throw SyntaxError("`\(key)` is not a valid key in a configuration file; write `\(setting.key) = VALUE`")
        }
        throw SyntaxError(
            "unknown setting `\(key)`" + SettingSources.spellingHint(for: key, among: NodeSetting.allKeys))
    }

    private static func parseValue(of setting: NodeSetting, in textAfterEquals: Substring) throws(SyntaxError) -> String
    {
        let text = textAfterEquals.trimmed
        if let quote = text.first, quote == "\"" || quote == "'" {
            guard let end = text.dropFirst().firstIndex(of: quote) else {
                throw SyntaxError("the value of `\(setting.key)` has no closing quote (\(quote))")
            }
            guard text[end...].dropFirst().trimmed.first.map({ $0 == "#" || $0 == ";" }) ?? true else {
                throw SyntaxError(
                    "only a comment may follow the closing quote; put the whole value in one pair of quotes")
            }
            let value = String(text[..<end].dropFirst())
            try rejectInvisibleCharacters(value, allowsFormatting: quote == "'")
            if quote == "\"" { try rejectVariableReferences(in: value, of: setting) }
            return value
        }
        let value = textAfterEquals[
            ..<(textAfterEquals.firstRange(of: /\s[#;]/)?.lowerBound ?? textAfterEquals.endIndex)
        ].trimmed
        try rejectInvisibleCharacters(value)
        if let first = value.first, "“”„‘’‚«»`´".contains(first) {
            throw SyntaxError(
                "the value of `\(setting.key)` begins with the typographic quote \(first); use \" or no quotes")
        }
        try rejectVariableReferences(in: value, of: setting)
        // Reject paths that look like a syntax mistake. The node would simply create a directory with the wrong name,
        // so the mistake would go unnoticed.
        if setting.isCreatedDirectory,
            let mistake = value.firstRange(of: /^[#;=>:\[{<]|[,;#\\"'“”‘’]$|[#;]\s|\s(\/\/|--|=|\(.*\)$)|\s\S+=|[^\S ]/)
        {
            let shown = value[mistake].unicodeScalars.map {
                $0.isASCII && $0 != "\t" ? String($0) : unicodeName(of: $0)
            }
            .joined()
            throw SyntaxError(
                "unexpected `\(shown)` in the path of `\(setting.key)`; start a comment with a space and `#`, "
                    + "or put the path in single quotes to use it literally")
        }
        return value
    }

    private static func rejectVariableReferences(in value: String, of setting: NodeSetting) throws(SyntaxError) {
        guard setting.isPath, !value.contains("://"), let variable = value.firstRange(of: /\$[{(]?\w+[})]?|%\w+%|^%\w/)
        else { return }
        throw SyntaxError(
            "variables such as `\(value[variable])` are not expanded; write the full path, start it with `~/`, "
                + "or put it in single quotes to use it literally")
    }

    /// Throws if the text contains invalid UTF-8, control characters or formatting characters.
    ///
    /// - Parameter allowsFormatting: Allows characters such as the zero-width joiner, which some scripts and emoji
    ///   need.
    private static func rejectInvisibleCharacters(_ text: String, allowsFormatting: Bool = false) throws(SyntaxError) {
        for scalar in text.unicodeScalars {
            if scalar == "\u{FFFD}" || scalar == "\0" {
                throw SyntaxError("the line is not valid UTF-8; save the file as UTF-8")
            }
            let category = scalar.properties.generalCategory
            if category == .control && scalar != "\t" || category == .format && !allowsFormatting {
                throw SyntaxError("the line contains the invisible character \(unicodeName(of: scalar)); remove it")
            }
        }
    }

    private static func unicodeName(of scalar: Unicode.Scalar) -> String {
        let digits = String(scalar.value, radix: 16, uppercase: true)
        return "U+" + String(repeating: "0", count: max(0, 4 - digits.count)) + digits
            + (scalar.properties.name.map { " (\($0.lowercased()))" } ?? "")
    }
}
