import ApusPrimitives

/// The rules in a secret directory's `allow` file, which list where each secret may be sent. Without them, a submitter
/// could have any secret sent to a server under their control.
///
///     github = http https://api.github.com
///     db = exec backup PGPASSWORD
///     relay = email
///
/// A secret can have several rules. Blank lines and lines that start with `#` are skipped.
struct SecretRules: Hashable, Sendable, CustomStringConvertible {
    /// A destination to which a secret is sent.
    enum Destination: Hashable, Sendable, CustomStringConvertible {
        /// An HTTP origin. Only the scheme, host and port are compared.
        case http(WebAddress)
        /// An environment variable of a program. In a rule, a nil `variable` allows any variable.
        case exec(program: String, variable: String?)
        case email

        func covers(_ other: Destination) -> Bool {
            switch (self, other) {
            case (.http(let site), .http(let address)): site.isSameOrigin(as: address)
            case (.exec(let program, let variable), .exec(let requestedProgram, let name)):
                // Compare the program names byte by byte. Swift's `==` treats Unicode-equivalent strings as equal,
                // although they can name different files.
                program.utf8.elementsEqual(requestedProgram.utf8) && (variable == nil || variable == name)
            case (.email, .email): true
            default: false
            }
        }

        var description: String {
            switch self {
            case .http(let site): "http \(site.isSecure ? "https" : "http")://\(site.authority)"
            case .exec(let program, let variable): "exec \(program)" + (variable.map { " \($0)" } ?? "")
            case .email: "email"
            }
        }
    }

    private struct Rule: Hashable {
        let name: String
        let destination: Destination
    }

    static let fileName = "allow"
    static let nameSyntax = """
        1 to \(HandlerLimits.secretNameBytes) letters, digits, dots, underscores or hyphens (not starting with a \
        dot, and not "allow")
        """
    static let variableSyntax = "letters, digits and underscores (not starting with a digit)"

    private var rules: [Rule] = []

    /// Parses the rules. Errors never quote a line, because it may contain a secret by mistake.
    init(_ text: String) throws(SecretDirectory.Invalid) {
        for (index, line) in text.fileLines.enumerated() {
            func syntaxError(expected expectedSyntax: String) -> SecretDirectory.Invalid {
                SecretDirectory.Invalid(description: "line \(index + 1): expected \(expectedSyntax)")
            }
            if line.unicodeScalars.first(where: { !$0.properties.isWhitespace }) ?? "#" == "#" { continue }
            let sides = line.unicodeScalars.split(separator: "=", maxSplits: 1, omittingEmptySubsequences: false)
                .map { $0.split { $0.properties.isWhitespace }.map { String($0) } }
            guard sides.count == 2, sides[0].count == 1 else { throw syntaxError(expected: "NAME = WHERE") }
            let (name, words) = (sides[0][0], sides[1])
            guard Self.isValidName(name) else { throw syntaxError(expected: "a secret name of \(Self.nameSyntax)") }
            let destination: Destination
            switch (words.first ?? "", words.count) {
            case ("email", 1): destination = .email
            case ("http", 2):
                // Dropped: the URL parse error could quote a password, so a generic syntax error is thrown instead.
                guard let site = try? WebAddress(words[1]), site.target == "/" else {
                    throw syntaxError(expected: "http://HOST or https://HOST, with an optional port and no path")
                }
                destination = .http(site)
            case ("exec", 2...3):
                guard !words[1].utf8.contains(UInt8(ascii: "/")) else {
                    throw syntaxError(expected: "a program name without a directory")
                }
                guard words.dropFirst(2).allSatisfy(Self.isValidVariableName) else {
                    throw syntaxError(expected: "a variable name of \(Self.variableSyntax)")
                }
                destination = .exec(program: words[1], variable: words.dropFirst(2).first)
            default:
                throw syntaxError(
                    expected: "`http SITE`, `exec PROGRAM`, `exec PROGRAM VARIABLE` or `email` after the =")
            }
            rules.append(Rule(name: name, destination: destination))
        }
    }

    func allowsSending(secretNamed name: String, to destination: Destination) -> Bool {
        rules.contains { $0.name == name && $0.destination.covers(destination) }
    }

    var description: String { rules.map { "\($0.name) = \($0.destination)\n" }.joined() }

    /// Returns whether `text` is a valid secret name. Such a name cannot refer to a file outside the directory.
    static func isValidName(_ text: String) -> Bool {
        (1...HandlerLimits.secretNameBytes).contains(text.utf8.count) && !text.hasPrefix(".") && text != fileName
            && text.utf8.allSatisfy { isWordCharacter($0) || $0 == UInt8(ascii: ".") || $0 == UInt8(ascii: "-") }
    }

    static func isValidVariableName(_ text: String) -> Bool {
        text.utf8.allSatisfy(isWordCharacter) && text.utf8.first.map { $0 > UInt8(ascii: "9") } == true
    }

    private static func isWordCharacter(_ byte: UInt8) -> Bool {
        (0x30...0x39).contains(byte) || (0x61...0x7A).contains(byte | 0x20) || byte == UInt8(ascii: "_")
    }
}
