import ApusPrimitives
import ApusService
import ApusViews
import ApusWire
import Logging

/// Drains nodes, changes their log levels, and forces recovery. Requests for another member are forwarded to that
/// member, because a client cannot always choose which node it connects to.
struct NodeAdminService: AdminService {
    let node: NodeContext

    func drain(thenLeave: Bool) async {
        await node.queue.drain()
        await node.slots.drain()
        if thenLeave { node.core.requestStop(reason: NodeCore.leaveRequestedByClient) }
    }

    /// Drains a member, and then makes it leave the cluster if `thenLeave` is true. A member that is already dead and
    /// removed from the view cannot be drained. For such a member, `thenLeave` instead notifies all nodes that the
    /// member will not return.
    func drainNode(_ name: NodeName, thenLeave: Bool) async -> NodeAdminOutcome {
        let record = await node.membership.members.first { $0.id.name == name }
        let missing = node.view?.missing.members.first { $0.id.name == name }?.id
        let dead = record == nil || record?.state == .dead ? record?.id ?? missing : nil
        guard thenLeave, let dead, node.view?.member(name) == nil else {
            return await sendAdminRequest(to: name, thenLeave ? .leave : .drain)
        }
        let (responses, silent) = await node.fanOut.callAllNodes(.adminRequest, .dismiss(dead), within: .seconds(2))
        return responses.values.allSatisfy(\.self) && silent.isEmpty
            ? .accepted : .unavailable("the command did not reach \(silent.map(\.rawValue).joined(separator: ", "))")
    }

    func setLogLevel(_ level: Logger.Level, for duration: Duration?, on name: NodeName) async -> NodeAdminOutcome {
        await sendAdminRequest(to: name, .log(level.rawValue, for: duration))
    }

    private func sendAdminRequest(to name: NodeName, _ request: NodeAdminRequest) async -> NodeAdminOutcome {
        let gossipMembers = await node.membership.members.map(\.id.name)
        let members = node.view?.members.map(\.id.name) ?? []
        let known = Set([node.name] + gossipMembers + members)
        guard known.contains(name) else { return .unknownNode(known.indexSorted()) }
        switch await node.rpc.call(.adminRequest, request, at: name, within: .seconds(2)) {
        case .success(true): return .accepted
        case .success(false): return .unsupported
        case .failure(let error): return .unavailable("cannot reach \(name) (\(error.explanation))")
        }
    }

    func recoveryReport() async -> RecoveryPreview? { await node.views.recoveryPreview() }

    func forceRecovery(abandoningLedgers: Bool) async -> RecoveryOutcome {
        // Build the recovery report before forcing the new view, because that view no longer lists the voters and
        // ledgers that the recovery abandons.
        guard let report = await recoveryReport() else {
            return .unavailable("\(node.name) has not joined a cluster yet")
        }
        let result = await node.awaitCallbackOnLoop { [node] done in
            node.views.onLoop { $0.forceView(abandoningLedgers: abandoningLedgers, completion: done) }
        }
        switch result {
        case .success(let view): return .forced(viewNumber: view.number, report)
        case .failure(let rejection):
            switch rejection {
            case .notNeeded, .nothingLost, .deadMemberResponded: return .rejected("\(rejection)")
            case .noView, .behind, .inProgress, .failed, .stopped: return .unavailable("\(rejection)")
            }
        }
    }
}
