import ApusService
import Foundation

// Everything that the command line prints passes through this file, and `OutputTests` fails for code that bypasses it.
// Any submitter controls task data, so its control characters are escaped before they reach a terminal.

/// A placeholder that starts each color sequence that this program generates. `renderForTerminal` replaces the
/// placeholder with the real prefix, `ESC [`.
///
/// The placeholder contains a random number, so that escape sequences in task data cannot imitate it.
let colorPrefix = "\u{1B}[\(UInt64.random(in: 1 << 62 ... .max));"

/// Escapes all control characters except the program's own color sequences. Escaping twice changes nothing.
///
/// - Parameter newlineReplacement: The text that replaces each line feed.
func escapeControlCharacters(_ text: String, newlineReplacement: String = "\\n") -> String {
    let escaped = ControlCharacters.replacingControlCharacters(in: text) {
        $0 == "\n" ? newlineReplacement : "\\u{\(String($0.value, radix: 16))}"
    }
    return text.utf8.contains(0x1B)
        ? escaped.replacingBytes("\\u{1b}" + colorPrefix.dropFirst(), with: colorPrefix) : escaped
}

/// Escapes a line and turns the program's color placeholders into real escape sequences.
func renderForTerminal(_ line: String, newlineReplacement: String = "\\n") -> String {
    let text = escapeControlCharacters(line, newlineReplacement: newlineReplacement)
    return line.utf8.contains(0x1B) ? text.replacingBytes(colorPrefix, with: "\u{1B}[") : text
}

/// Escapes the control characters in JSON text without changing its value. Line feeds and tabs are kept, and carriage
/// returns become spaces, because in valid JSON these three characters can only be whitespace.
func escapeControlCharacters(json: String) -> String {
    ControlCharacters.replacingControlCharacters(in: json) {
        $0 == "\n" || $0 == "\t" ? String($0) : $0 == "\r" ? " " : String(format: "\\u%04x", $0.value)
    }
}

/// Prints one line, without buffering. A line break inside it is escaped.
package func printOutput(_ line: String) { printOutput([line]) }

package func printOutput(_ lines: [String]) {
    writeUnescapedOutput(lines.map { renderForTerminal($0) + "\n" }.joined())
}

/// Prints multi-line text without escaping its line breaks. Use it only for text that this program wrote. Use
/// `printOutput` for anything that contains task data.
package func printParagraph(_ paragraph: String) { printOutput(paragraph.components(separatedBy: "\n")) }

func printJSON(_ json: [UInt8]) {
    writeUnescapedOutput(escapeControlCharacters(json: String(decoding: json, as: UTF8.self)) + "\n")
}

/// Prints a document that the command line builds itself as one line of JSON, with snake_case keys like the API's.
package func printJSON(encoding document: some Encodable) throws {
    let encoder = JSONEncoder()
    encoder.outputFormatting = [.sortedKeys, .withoutEscapingSlashes]
    encoder.keyEncodingStrategy = .convertToSnakeCase
    printJSON(Array(try encoder.encode(document)))
}

/// Overwrites the terminal's current line, and leaves the cursor at its end.
func overwriteCurrentLine(with line: String) { writeUnescapedOutput("\r\u{1B}[K" + renderForTerminal(line)) }

/// Prints a message to standard error.
///
/// - Parameter indent: The prefix of continuation lines, so that they cannot be mistaken for separate messages.
package func printToStandardError(_ message: String, indent: String = "  ") {
    StandardError.write(
        renderForTerminal(message.replacingBytes("\n" + indent, with: "\n"), newlineReplacement: "\n" + indent) + "\n")
    StandardError.shared.flush()
}

/// Writes to standard output without escaping. Use it only for text assembled from `renderForTerminal` lines.
func writeUnescapedOutput(_ renderedText: String) { writeAll(Array(renderedText.utf8), to: STDOUT_FILENO) }

/// The standard output handle without any escaping, for downloads and backups, whose bytes must not be changed.
var rawOutput: FileHandle { .standardOutput }

extension String {
    /// Replaces `old` with `new`, comparing UTF-8 bytes. The standard `replacing` method compares whole characters, so
    /// it would miss a match that is next to a combining mark.
    fileprivate func replacingBytes(_ old: String, with new: String) -> String {
        String(decoding: Array(utf8).replacing(Array(old.utf8), with: Array(new.utf8)), as: UTF8.self)
    }
}
