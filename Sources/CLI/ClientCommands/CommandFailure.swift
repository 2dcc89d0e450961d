import ApusAPIModel

/// An error with an actionable message for the user. The process exits with `code`.
package struct CommandFailure: Error, CustomStringConvertible {
    package var message: String
    package var code: Int32 = 1
    /// True if a node was reachable but the TLS handshake failed. Such a failure is more useful to report than a node
    /// that did not respond.
    var isTLSFailure = false
    /// The JSON problem document that the node returned. Nil if the failure is not an error response from the API.
    var problem: [UInt8]?
    package var description: String { message }

    package init(_ message: String, code: Int32 = 1) {
        self.message = message
        self.code = code
    }
}

extension CommandFailure {
    /// Prints the error to standard error: as `Error: MESSAGE`, or as one line of JSON if the command line has `--json`.
    package func printReport(commandLineArguments: [String]) {
        guard Self.hasJSONFlag(in: commandLineArguments) else { return printError(message) }
        printToStandardError(escapeControlCharacters(json: String(decoding: json, as: UTF8.self)))
    }

    /// Returns whether `--json` was given. It checks the raw arguments, because a usage error leaves no parsed command.
    package static func hasJSONFlag(in arguments: [String]) -> Bool {
        arguments.prefix { $0 != "--" }.contains("--json")
    }

    var json: [UInt8] {
        var error = JSONFields("message", substituteProgramName(in: message))
        error.add("exit_code", Int(code))
        error.add("problem", problem.map { VerbatimJSON($0) })
        return JSONFields("error", error).bytes
    }
}
