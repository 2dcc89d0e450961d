import Foundation

/// How the user calls this program: in the repository as `./cluster`, which says so.
let calledAs = ProcessInfo.processInfo.environment["APUS_CALLED_AS"] ?? "apus"

/// Prints an error to standard error, with the same prefix as the argument parser's errors.
package func complain(_ message: String) { sayToStandardError("Error: " + asCalled(message)) }

package func sayWarning(_ message: String) { sayToStandardError("Warning: " + asCalled(message)) }

package func sayNote(_ message: String) { sayToStandardError("Note: " + asCalled(message)) }

/// A text of a node, or of this program, with its hints as the user would type them: `apus recover` may be `./cluster recover`.
func asCalled(_ text: String, by name: String = calledAs) -> String {
    name == "apus"
        ? text : text.replacing("`apus ", with: "`\(name) ").replacing("first: apus ", with: "first: \(name) ")
}
