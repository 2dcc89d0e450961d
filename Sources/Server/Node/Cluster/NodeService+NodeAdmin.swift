import ApusPrimitives
import ApusService
import ApusWire
import Logging

/// Telling any member what to do: a client cannot always choose whom it asks.
extension NodeService {
    /// One that is dead, and that no view lists, has left already: all are told that it will not come back.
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
        switch await node.call(.adminRequest, request, at: name, within: .seconds(2)) {
        case .success(true): return .accepted
        case .success(false): return .unsupported
        case .failure(let error): return .unavailable("cannot reach \(name) (\(error.explanation))")
        }
    }
}
