import Foundation

/// How the user calls this program: in the repository as `./cluster`, which says so.
let calledAs = ProcessInfo.processInfo.environment["APUS_CALLED_AS"] ?? "apus"

/// What went wrong, for the user who started this.
package func complain(_ message: String) { sayToStandardError("apus: " + asCalled(message)) }

/// A text of a node, or of this program, with its hints as the user would type them: `apus recover` may be `./cluster recover`.
func asCalled(_ text: String, by name: String = calledAs) -> String {
    name == "apus"
        ? text : text.replacing("`apus ", with: "`\(name) ").replacing("first: apus ", with: "first: \(name) ")
}
