import ApusPrimitives
import ApusService
import ApusTaskLedger
import ApusViews
import ApusWire
import Synchronization

// Types of tasks that a client says are declared in its code: they are taken before any worker has served them.

extension NodeService {
    func declareTaskTypes(_ types: [String]) async -> Bool {
        let unknown = Set(types).subtracting(taskTypes).sorted()
        return unknown.isEmpty ? true : await components.workerRequests.declareTypes(unknown)
    }

    /// All types that can be submitted, as far as `wanted` are concerned.
    ///
    /// What any node has answered holds at all of them: so the others are asked before a type is refused, which they may have heard of
    /// a moment ago.
    func submittableTypes(including wanted: Set<String>) async -> [String] {
        let known = taskTypes + TaskSpec.submittableTypes.filter(wanted.contains)
        guard !wanted.isSubset(of: known), node.typeSearch.tryAcquire(at: node.now) else { return known }
        let others = await node.callPeers(.status, (), within: Limits.statusTimeout).responses.values
        let discovered = others.reduce(into: Set<String>()) { discovered, status in
            discovered.formUnion(status.taskTypes)
            discovered.formUnion(status.newTypes)
        }.intersection(wanted).filter { !$0.hasPrefix(TaskSpec.reservedTypePrefix) }
        return Set(known).union(taskTypes).union(discovered).sorted()
    }

    /// Why a task waits whose type no worker has served yet; nil: one has.
    func unservedDeclarationMessage(for type: String) async -> String? {
        guard let since = await components.workerRequests.types.declaredAt(type) else { return nil }
        return
            "No worker has served type \"\(type)\" since it was declared \(MessageText.duration(node.timestamp - since)) ago. Start a worker for it."
    }
}

extension OwnedQueue {
    /// Tasks wait for a worker that should have come by now.
    var unservedTypeWarnings: [String] {
        let declared = node.components.workerRequests.onLoop { $0.types.all }.filter {
            $0.isDeclared && !$0.isDeleted && node.timestamp - $0.at > Limits.firstWorkerGracePeriod
        }
        return declared.filter { owner.mayHaveReadyTasks([$0.name]) }.prefix(Limits.typesPerWarning).map { type in
            "no worker has served type \"\(type.name)\" since it was declared \(MessageText.duration(node.timestamp - type.at)) ago; "
                + "start a worker for it, or cancel its tasks if the name is misspelled"
        }
    }
}

/// How often a node asks the others for a type that it does not know. A client that sends a misspelt one in a loop keeps nobody busy.
final class TypeLookupLimiter: Sendable {
    private let recent = Mutex<(since: Instant, count: Int)>((Instant(nanoseconds: .min), 0))

    /// - Returns: false: it has asked often enough.
    func tryAcquire(at now: Instant) -> Bool {
        recent.withLock { recent in
            if now - recent.since > .seconds(1) { recent = (now, 0) }
            recent.count += 1
            return recent.count <= Limits.typeLookupsPerSecond
        }
    }
}

extension Limits {
    /// A type that was declared for so long, and whose tasks wait, is told of.
    fileprivate static let firstWorkerGracePeriod = Duration.seconds(300)
    fileprivate static let typesPerWarning = 10
    /// In a second.
    fileprivate static let typeLookupsPerSecond = 20
    /// A type that is known for longer is known everywhere.
    static let newTypeAge = Duration.seconds(10)
}
