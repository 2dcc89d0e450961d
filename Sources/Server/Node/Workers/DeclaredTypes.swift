import ApusPrimitives
import ApusService
import ApusTaskLedger
import ApusViews
import ApusWire
import Synchronization

// Task types that a client has declared in its code. The cluster accepts tasks of these types before any worker has
// served them.

extension NodeService {
    func declareTaskTypes(_ types: [String]) async -> Bool {
        let unknown = Set(types).subtracting(taskTypes).sorted()
        return unknown.isEmpty ? true : await components.workerRequests.declareTypes(unknown)
    }

    /// Returns the task types that can be submitted, querying the other nodes if any of `wanted` is unknown here.
    ///
    /// A type that one node has confirmed must be valid on all nodes. Before a type is rejected, the peers are
    /// therefore checked, because they may have learned of it only a moment ago.
    func submittableTypes(including wanted: Set<String>) async -> [String] {
        let known = taskTypes + TaskSpec.submittableTypes.filter(wanted.contains)
        guard !wanted.isSubset(of: known), node.typeSearch.tryAcquire(at: node.now) else { return known }
        let others = await node.rpc.callPeers(.status, (), within: Limits.statusTimeout).responses.values
        let discovered = others.reduce(into: Set<String>()) { discovered, status in
            discovered.formUnion(status.taskTypes)
            discovered.formUnion(status.newTypes)
        }.intersection(wanted).filter { !$0.hasPrefix(TaskSpec.reservedTypePrefix) }
        return Set(known).union(taskTypes).union(discovered).sorted()
    }

    /// Returns an explanation for tasks of a declared type that no worker has served yet. Returns nil for any other
    /// type.
    func unservedDeclarationMessage(for type: String) async -> String? {
        guard let since = await components.workerRequests.types.declaredAt(type) else { return nil }
        return
            "No worker has served type \"\(type)\" since it was declared \(MessageText.duration(node.timestamp - since)) ago. Start a worker for it."
    }
}

extension OwnedQueue {
    /// A warning for each declared type that has ready tasks and whose first worker is overdue.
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

/// Rate-limits the lookups of unknown task types on other nodes, so that a client that repeatedly submits a misspelled
/// type cannot overload the cluster.
final class TypeLookupLimiter: Sendable {
    private let recent = Mutex<(since: Instant, count: Int)>((Instant(nanoseconds: .min), 0))

    /// Counts a lookup, and returns false if this second's limit is exceeded.
    func tryAcquire(at now: Instant) -> Bool {
        recent.withLock { recent in
            if now - recent.since > .seconds(1) { recent = (now, 0) }
            recent.count += 1
            return recent.count <= Limits.typeLookupsPerSecond
        }
    }
}

extension Limits {
    /// How long a declared type with waiting tasks may lack a worker before a warning is raised.
    fileprivate static let firstWorkerGracePeriod = Duration.seconds(300)
    fileprivate static let typesPerWarning = 10
    fileprivate static let typeLookupsPerSecond = 20
    /// The time after which all nodes are assumed to know a new task type.
    static let newTypeAge = Duration.seconds(10)
}
