import ApusPrimitives
import ApusService
import ApusWire
import Logging

/// Forwards administrative requests to any member, because a client cannot always choose which node it connects to.
extension NodeService {
    /// Drains a member. If the node should leave but is already dead and not in the view, notifies all nodes that it
    /// will not return.
    func drainNode(_ name: NodeName, leave: Bool) async -> NodeAdminOutcome {
        let dead = await components.membership.members.first { $0.id.name == name && $0.state == .dead }
        guard leave, let dead, node.view?.member(name) == nil else {
            return await sendAdminRequest(to: name, leave ? .leave : .drain)
        }
        let (responses, missing) = await callAllNodes(.adminRequest, .dismiss(dead.id), within: .seconds(2))
        return responses.values.allSatisfy(\.self) && missing.isEmpty
            ? .accepted : .unavailable("the command did not reach \(missing.map(\.rawValue).joined(separator: ", "))")
    }

    func setLogLevel(_ level: Logger.Level, for time: Duration?, on name: NodeName) async -> NodeAdminOutcome {
        await sendAdminRequest(to: name, .log(level.rawValue, for: time))
    }

    private func sendAdminRequest(to name: NodeName, _ request: NodeAdminRequest) async -> NodeAdminOutcome {
        let gossipMembers = await components.membership.members.map(\.id.name)
        let members = node.view?.members.map(\.id.name) ?? []
        let known = Set([node.name] + gossipMembers + members)
        guard known.contains(name) else { return .unknownNode(known.sorted()) }
        switch await node.rpc.call(.adminRequest, request, at: name, within: .seconds(2)) {
        case .success(true): return .accepted
        case .success(false): return .unsupported
        case .failure(let error): return .unavailable("cannot reach \(name) (\(error.explanation))")
        }
    }
}
