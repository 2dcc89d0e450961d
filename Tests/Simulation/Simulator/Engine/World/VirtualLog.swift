import ApusPrimitives
import Logging

/// A log handler that sends a node's messages, with the node's index, to the world's log sink and to the text trace.
struct VirtualLog: LogHandler {
    let node: Int
    let timeline: Timeline
    let sink: (@Sendable (Int, Logger.Level, String) -> Void)?
    var logLevel: Logger.Level
    var metadata: Logger.Metadata = [:]

    subscript(metadataKey key: String) -> Logger.Metadata.Value? {
        get { metadata[key] }
        set { metadata[key] = newValue }
    }

    func log(event: LogEvent) {
        let words = (event.metadata ?? [:]).sorted { $0.key < $1.key }.map { " \($0.key)=\($0.value)" }.joined()
        timeline.trace.logText("\(event.level): \(event.message)\(words)", node: node, at: timeline.now)
        sink?(node, event.level, "\(event.message)\(words)")
    }
}
