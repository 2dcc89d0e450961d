import ApusPrimitives
import ApusWire
import Logging

/// Handles operator commands for this node, which any node may have forwarded.
extension OwnedQueue {
    /// Executes a command, and returns false if this node does not support it.
    func handleNodeCommand(_ command: NodeAdminRequest) -> Bool {
        switch command {
        case .drain: drain()
        case .leave:
            drain()
            node.components.node.requestStop(NodeCore.leaveRequestedByClient)
        case .log(let name, let time):
            guard let shared = node.configuration.logLevel, let level = Logger.Level(rawValue: name) else {
                return false
            }
            shared.set(level, for: time)
            node.logger.notice("log level changed", metadata: ["level": "\(level)"])
        case .dismiss(let process): node.dismiss(process)
        }
        return true
    }
}
