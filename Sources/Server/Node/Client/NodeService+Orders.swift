import ApusPrimitives
import ApusService
import ApusWire
import Logging

/// Telling any member what to do: a client cannot always choose whom it asks.
extension NodeService {
    /// One that is dead, and that no view lists, has left already: all are told that it will not come back.
    func retire(_ name: NodeName, leave: Bool) async -> OrderOutcome {
        let dead = await actors.membership.members.first { $0.id.name == name && $0.state == .dead }
        guard leave, let dead, node.view?.member(name) == nil else {
            return await tell(name, leave ? .leave : .drain)
        }
        let (answers, missing) = await callAll(.order, .dismiss(dead.id), within: .seconds(2))
        return answers.values.allSatisfy(\.self) && missing.isEmpty
            ? .done : .unavailable("the command did not reach \(missing.map(\.rawValue).joined(separator: ", "))")
    }

    func log(from level: Logger.Level, for time: Duration?, at name: NodeName) async -> OrderOutcome {
        await tell(name, .log(level.rawValue, for: time))
    }

    private func tell(_ name: NodeName, _ order: NodeOrder) async -> OrderOutcome {
        let heardOf = await actors.membership.members.map(\.id.name)
        let members = node.view?.members.map(\.id.name) ?? []
        let known = Set([node.name] + heardOf + members)
        guard known.contains(name) else { return .unknownNode(known.sorted()) }
        switch await node.call(.order, order, at: name, within: .seconds(2)) {
        case .success(true): return .done
        case .success(false): return .impossible
        case .failure(let error): return .unavailable("cannot reach \(name) (\(error.sentence))")
        }
    }
}
