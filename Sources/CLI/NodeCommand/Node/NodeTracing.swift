import ApusEventLoop
import ApusPrimitives
import ApusTaskLedger
import ApusTraces
import ApusWebClient
import Foundation
import Logging

/// Exports traces of a node's tasks, if the environment configures a trace receiver.
struct NodeTracing {
    private let exporter: TraceExporter
    private let client: HTTPClient

    /// How long a node waits at shutdown for the receiver to accept the remaining traces.
    private static let flushTimeout = Duration.seconds(3)

    /// Starts the exporter that the environment configures.
    ///
    /// - Returns: The instance, or nil if tracing is off, and warnings about invalid trace settings.
    static func startIfConfigured(for node: NodeName, logger: Logger) -> (NodeTracing?, warnings: [String]) {
        var warnings: [String] = []
        guard let settings = TraceSettings(ProcessInfo.processInfo.environment, warnings: &warnings) else {
            return (nil, warnings)
        }
        do throws(SystemError) {
            return (NodeTracing(settings, node, logger, try HTTPClient(name: "apus-traces")), warnings)
        } catch {
            return (nil, warnings + ["tracing is disabled: \(error)"])
        }
    }

    private init(_ settings: TraceSettings, _ node: NodeName, _ logger: Logger, _ client: HTTPClient) {
        self.client = client
        exporter = TraceExporter(settings, node: node, logger: logger) { request throws(TransferError) in
            try await client.send(request)
        }
        exporter.start()
    }

    @Sendable func exportTrace(of record: TaskRecord, at now: Timestamp) { exporter.enqueue(record, at: now) }

    func shutdown() async {
        await exporter.flushAndStop(within: Self.flushTimeout)
        await client.shutdown()
    }
}
