import ApusPrimitives
import ApusWire
import Logging

/// What somebody wants of this node, and may have told any.
extension OwnedQueue {
    /// - Returns: false: this node cannot.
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
