import Foundation

/// How the user calls this program: in the repository as `./cluster`, which says so.
let programName = ProcessInfo.processInfo.environment["APUS_CALLED_AS"] ?? "apus"

/// Prints an error to standard error, with the same prefix as the argument parser's errors.
package func printError(_ message: String) { printToStandardError("Error: " + substituteProgramName(in: message)) }

package func printWarning(_ message: String) { printToStandardError("Warning: " + substituteProgramName(in: message)) }

package func printNote(_ message: String) { printToStandardError("Note: " + substituteProgramName(in: message)) }

/// A text of a node, or of this program, with its hints as the user would type them: `apus recover` may be `./cluster recover`.
func substituteProgramName(in text: String, with name: String = programName) -> String {
    name == "apus"
        ? text : text.replacing("`apus ", with: "`\(name) ").replacing("first: apus ", with: "first: \(name) ")
}
