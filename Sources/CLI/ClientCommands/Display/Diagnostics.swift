import Foundation

/// The command that the user types to run this program. The repository's `./cluster` wrapper sets `APUS_CALLED_AS`.
let programName = ProcessInfo.processInfo.environment["APUS_CALLED_AS"] ?? "apus"

/// Prints an error to standard error, with the same prefix as the argument parser's errors.
package func printError(_ message: String) { printToStandardError("Error: " + substituteProgramName(in: message)) }

package func printWarning(_ message: String) { printToStandardError("Warning: " + substituteProgramName(in: message)) }

package func printNote(_ message: String) { printToStandardError("Note: " + substituteProgramName(in: message)) }

/// Rewrites the commands suggested in a message to match how the user runs this program: `apus recover` may become
/// `./cluster recover`.
func substituteProgramName(in text: String, with name: String = programName) -> String {
    name == "apus"
        ? text : text.replacing("`apus ", with: "`\(name) ").replacing("first: apus ", with: "first: \(name) ")
}
