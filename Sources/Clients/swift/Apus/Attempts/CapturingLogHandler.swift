import Foundation
import Logging

/// Passes log events on to another handler, and also writes them to the buffers of attempts.
struct CapturingLogHandler: LogHandler {
    var base: any LogHandler
    let label: String
    var buffers: [LogBuffer]

    /// The metadata that is the same in all lines of an attempt.
    private static let attemptKeys: Set = ["task", "type", "attempt"]

    var logLevel: Logger.Level {
        get { base.logLevel }
        set { base.logLevel = newValue }
    }

    var metadata: Logger.Metadata {
        get { base.metadata }
        set { base.metadata = newValue }
    }

    var metadataProvider: Logger.MetadataProvider? {
        get { base.metadataProvider }
        set { base.metadataProvider = newValue }
    }

    subscript(metadataKey key: String) -> Logger.Metadata.Value? {
        get { base[metadataKey: key] }
        set { base[metadataKey: key] = newValue }
    }

    func log(event: LogEvent) {
        base.log(event: event)
        var fields = metadata.filter { !Self.attemptKeys.contains($0.key) }.merging(event.metadata ?? [:]) { $1 }
        if let error = event.error { fields["error"] = "\(error)" }
        let time = Date.ISO8601FormatStyle().time(includingFractionalSeconds: true).format(.now)
        let line =
            "\(time) \(event.level.rawValue.uppercased()) \(label): \(event.message)"
            + fields.map { " \($0.key)=\($0.value)" }.sorted().joined()
        // Continuation lines are indented, so that a message cannot imitate another event.
        let text = line.unicodeScalars.split(separator: "\n").map(String.init).joined(separator: "\n  ")
        for buffer in buffers { buffer.append(text) }
    }
}

extension Logger {
    /// The buffers that receive this logger's lines, in addition to its handler.
    var captureBuffers: [LogBuffer] {
        get { (handler as? CapturingLogHandler)?.buffers ?? [] }
        set {
            let base = (handler as? CapturingLogHandler)?.base ?? handler
            handler = newValue.isEmpty ? base : CapturingLogHandler(base: base, label: label, buffers: newValue)
        }
    }
}
