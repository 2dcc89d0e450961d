import ApusTaskExecution

/// An email address with an optional display name: `ann@example.com`, `Ann <ann@example.com>` or `"Ann, B."
/// <ann@example.com>`. These are the common forms of RFC 5322, section 3.4.
///
/// Addresses must be ASCII, because other addresses require SMTPUTF8 on every hop. A domain can use its `xn--` form.
/// Quoted local parts, comments, groups and address literals are rejected. A display name can be any text without
/// control characters.
struct Mailbox: Hashable, Sendable {
    let name: String
    let address: String

    var domain: Substring { address.split(separator: "@").last ?? "" }

    init(_ text: String, at location: String) throws(HandlerError) {
        func invalidMailboxError(_ reason: String) -> HandlerError {
            .invalidPayload("\(location) is \"\(text.prefix(100))\": \(reason)")
        }
        if text.unicodeScalars.contains(where: { $0.properties.generalCategory == .control }) {
            throw invalidMailboxError("it contains a control character")
        }
        var trimmed = text[...]
        while trimmed.first == " " { trimmed.removeFirst() }
        while trimmed.last == " " { trimmed.removeLast() }
        if trimmed.last == ">", let open = trimmed.lastIndex(of: "<") {
            address = String(trimmed[trimmed.index(after: open)...].dropLast())
            guard let name = Self.parseDisplayName(trimmed[..<open]) else {
                throw invalidMailboxError("the display name is not quoted correctly")
            }
            self.name = name
        } else {
            address = String(trimmed)
            name = ""
        }
        if name.utf8.count > HandlerLimits.displayNameBytes {
            throw invalidMailboxError("the display name is longer than \(HandlerLimits.displayNameBytes) bytes")
        }
        if let reason = Self.validationError(of: address) { throw invalidMailboxError(reason) }
    }

    /// Parses a list of mailboxes, such as `ann@example.com, Bob <bob@example.com>`.
    ///
    /// A comma or semicolon is a separator only after a complete address, so `Doe, Ann <ann@example.com>` is one
    /// mailbox.
    static func parseList(_ text: String, errorLocation location: String) throws(HandlerError) -> [Mailbox] {
        var parts = [""]
        var isQuoted = false
        var isEscaped = false
        for character in text {
            if !isQuoted, character == "," || character == ";", parts[parts.count - 1].contains("@") {
                parts.append("")
                continue
            }
            if character == "\"", !isEscaped { isQuoted.toggle() }
            isEscaped = isQuoted && character == "\\" && !isEscaped
            parts[parts.count - 1].append(character)
        }
        let given = parts.filter { !$0.allSatisfy { $0 == " " } }
        var mailboxes: [Mailbox] = []
        for part in given.isEmpty ? [text] : given { mailboxes.append(try Mailbox(part, at: location)) }
        return mailboxes
    }

    /// Returns the trimmed and unquoted display name, or nil if its quotes are unbalanced.
    private static func parseDisplayName(_ text: Substring) -> String? {
        var text = text
        while text.first == " " { text.removeFirst() }
        while text.last == " " { text.removeLast() }
        guard text.contains("\"") else { return String(text) }
        guard text.count >= 2, text.removeFirst() == "\"", text.removeLast() == "\"" else { return nil }
        var name = ""
        var isEscaped = false
        for character in text {
            if isEscaped {
                name.append(character)
                isEscaped = false
            } else if character == "\\" {
                isEscaped = true
            } else if character == "\"" {
                return nil
            } else {
                name.append(character)
            }
        }
        return isEscaped ? nil : name
    }

    /// Returns why `address` is invalid, or nil if it is valid.
    private static func validationError(of address: String) -> String? {
        guard address.utf8.allSatisfy({ (0x21...0x7E).contains($0) }) else {
            return "the address must contain only printable ASCII characters and no spaces"
        }
        let parts = address.split(separator: "@", omittingEmptySubsequences: false)
        if address.contains(",") || address.contains(";") { return "expected a single address" }
        guard parts.count == 2 else { return "the address must contain exactly one @" }
        let local = parts[0].utf8.split(separator: UInt8(ascii: "."), omittingEmptySubsequences: false)
        guard parts[0].utf8.count <= 64, local.allSatisfy({ !$0.isEmpty && $0.allSatisfy(isAtomCharacter) }) else {
            return "the part before the @ is invalid or longer than 64 characters"
        }
        let labels = parts[1].utf8.split(separator: UInt8(ascii: "."), omittingEmptySubsequences: false)
        guard parts[1].utf8.count <= 253, labels.allSatisfy(isDomainLabel) else {
            return "the part after the @ is not a valid domain"
        }
        return nil
    }

    /// Returns whether `byte` is an `atext` character (RFC 5322, section 3.2.3).
    static func isAtomCharacter(_ byte: UInt8) -> Bool {
        isAlphanumeric(byte) || "!#$%&'*+-/=?^_`{|}~".utf8.contains(byte)
    }

    private static func isAlphanumeric(_ byte: UInt8) -> Bool {
        (0x30...0x39).contains(byte) || (0x41...0x5A).contains(byte) || (0x61...0x7A).contains(byte)
    }

    private static func isDomainLabel(_ label: Substring.UTF8View) -> Bool {
        guard let first = label.first, let last = label.last, label.count <= 63 else { return false }
        return isAlphanumeric(first) && isAlphanumeric(last)
            && label.allSatisfy { isAlphanumeric($0) || $0 == UInt8(ascii: "-") }
    }
}
