import ApusWire
import Logging

/// Handles operator commands that are addressed to this node, whether received directly or forwarded by another node.
extension NodeCore {
    /// Executes a command, and returns false if this node does not support it. Must be called on the event loop.
    func executeIfSupported(_ command: NodeAdminRequest) -> Bool {
        switch command {
        case .drain: context.queue.onLoop { $0.drain() }
        case .leave:
            context.queue.onLoop { $0.drain() }
            requestStop(reason: Self.leaveRequestedByClient)
        case .log(let name, let time):
            guard let shared = context.configuration.logLevel, let level = Logger.Level(rawValue: name) else {
                return false
            }
            shared.set(level, for: time)
            context.logger.notice("log level changed", metadata: ["level": "\(level)"])
        case .dismiss(let process):
            context.markPermanentlyGone(process)
            context.views.onLoop { $0.planNextViewIfNeeded() }
        }
        return true
    }
}
