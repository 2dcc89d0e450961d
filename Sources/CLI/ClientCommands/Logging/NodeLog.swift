package import ApusPrimitives
package import ApusService
import Glibc
package import Logging

/// The log handler of a node, which writes one line of text or JSON per event to standard error.
///
/// It uses the node's shared log level, unless a level was set on the individual logger.
package struct NodeLogHandler: LogHandler {
    private let sharedLevel: SharedLogLevel
    private let node: NodeName
    private let write: @Sendable (String) -> Void
    /// The terminal to format text for. Nil if the format is JSON.
    private let terminal: Terminal?
    private var levelOverride: Logger.Level?

    /// Creates a log handler for a node.
    ///
    /// - Parameter write: Receives each line, including its newline.
    package init(
        _ node: NodeName, format: LogFormat, level: SharedLogLevel,
        write: @escaping @Sendable (String) -> Void = StandardError.write
    ) {
        self.node = node
        self.write = write
        sharedLevel = level
        terminal = format == .text ? Terminal(descriptor: STDERR_FILENO) : nil
        metadataProvider = LoggingSystem.metadataProvider
    }

    package var logLevel: Logger.Level {
        get { levelOverride ?? sharedLevel.level }
        set { levelOverride = newValue }
    }

    package var metadata: Logger.Metadata = [:]
    package var metadataProvider: Logger.MetadataProvider?

    package subscript(metadataKey key: String) -> Logger.Metadata.Value? {
        get { metadata[key] }
        set { metadata[key] = newValue }
    }

    package func log(event: LogEvent) {
        var fields = metadata
        fields.merge(metadataProvider?.get() ?? [:]) { $1 }
        fields.merge(event.metadata ?? [:]) { $1 }
        if let error = event.error {
            fields["error.type"] = "\(type(of: error))"
            fields["error.message"] = "\(error)"
        }
        let message = "\(event.message)"
        if let terminal {
            write(LogLine(at: .now, event.level, message, node: node, fields).formattedText(terminal: terminal) + "\n")
        } else {
            write(JSONLogLine(at: .now, event.level, message, node: node, fields).text)
        }
    }
}
