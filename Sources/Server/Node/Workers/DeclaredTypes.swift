import ApusPrimitives
import ApusService
import ApusTaskLedger
import ApusViews
import ApusWire
import Synchronization

// Types of tasks that a client says are declared in its code: they are taken before any worker has served them.

extension NodeService {
    func declare(_ types: [String]) async -> Bool {
        let unknown = Set(types).subtracting(taskTypes).sorted()
        return unknown.isEmpty ? true : await actors.desk.declare(unknown)
    }

    /// All types that can be submitted, as far as `wanted` are concerned.
    ///
    /// What any node has answered holds at all of them: so the others are asked before a type is refused, which they may have heard of
    /// a moment ago.
    func taskTypes(for wanted: Set<String>) async -> [String] {
        let known = taskTypes + TaskSpec.submittableTypes.filter(wanted.contains)
        guard !wanted.isSubset(of: known), node.typeSearch.begin(at: node.now) else { return known }
        let others = await node.callOthers(.status, (), within: Limits.statusPatience).answers.values
        let news = others.reduce(into: Set<String>()) { news, status in
            news.formUnion(status.taskTypes)
            news.formUnion(status.newTypes)
        }.intersection(wanted).filter { !$0.hasPrefix(TaskSpec.reservedTypes) }
        return Set(known).union(taskTypes).union(news).sorted()
    }

    /// Why a task waits whose type no worker has served yet; nil: one has.
    func declaration(of type: String) async -> String? {
        guard let since = await actors.desk.types.declaredAt(type) else { return nil }
        return
            "No worker has served type \"\(type)\" since it was declared \(MessageText.duration(node.timestamp - since)) ago. Start a worker for it."
    }
}

extension OwnedQueue {
    /// Tasks wait for a worker that should have come by now.
    var unservedTypes: [String] {
        let declared = node.colleagues.desk.onLoop { $0.types.all }.filter {
            $0.isDeclared && !$0.isForgotten && node.timestamp - $0.at > Limits.firstWorkerPatience
        }
        return declared.filter { owner.mayHaveReady([$0.name]) }.prefix(Limits.namedTypes).map { type in
            "no worker has served type \"\(type.name)\" since it was declared \(MessageText.duration(node.timestamp - type.at)) ago; "
                + "start a worker for it, or cancel its tasks if the name is misspelled"
        }
    }
}

/// How often a node asks the others for a type that it does not know. A client that sends a misspelt one in a loop keeps nobody busy.
final class TypeSearch: Sendable {
    private let recent = Mutex<(since: Instant, count: Int)>((Instant(nanoseconds: .min), 0))

    /// - Returns: false: it has asked often enough.
    func begin(at now: Instant) -> Bool {
        recent.withLock { recent in
            if now - recent.since > .seconds(1) { recent = (now, 0) }
            recent.count += 1
            return recent.count <= Limits.typeSearches
        }
    }
}

extension Limits {
    /// A type that was declared for so long, and whose tasks wait, is told of.
    fileprivate static let firstWorkerPatience = Duration.seconds(300)
    fileprivate static let namedTypes = 10
    /// In a second.
    fileprivate static let typeSearches = 20
    /// A type that is known for longer is known everywhere.
    static let newTypeAge = Duration.seconds(10)
}
