/// Distinguishes a replayed call of `wait` that has timed out from a new call for the same signal or task.
///
/// Nodes report only that a signal was awaited and has no value, not by how many calls. So the calls are counted: the
/// first `finished` calls of an attempt are replays, and the next one suspends the task. An unresolved entry in the
/// task's `awaited` list implies a count of one. Only other counts are stored, so a handler that waits once per signal
/// leaves its checkpoint untouched. The keys and the counts are those of the Python library.
struct WaitCounter {
    private var finished: [String: Int] = [:]
    private var reached: [String: Int] = [:]

    /// A manual retry removes the unresolved entries from `awaited`, which invalidates their stored counts.
    init(unresolved keys: [String], stored: [String: Int]) {
        for key in keys { finished[key] = stored[key] ?? 1 }
    }

    static func key(signal name: String) -> String { digest("signal/\(name)") }

    static func key(task id: String) -> String { digest("task/\(id.lowercased())") }

    /// Short, because the checkpoint may have to hold 100 keys.
    private static func digest(_ text: String) -> String { String(PortableSHA256.hexDigest(of: text).prefix(10)) }

    /// Counts a call and returns true, if an earlier attempt has already waited at this call.
    mutating func replay(_ key: String) -> Bool {
        guard reached[key, default: 0] < finished[key, default: 0] else { return false }
        skip([key])
        return true
    }

    /// Counts the calls inside a step whose failure is replayed.
    mutating func skip(_ keys: [String]) {
        for key in keys { reached[key, default: 0] += 1 }
    }

    /// Removes the calls inside a completed step, which later attempts do not make.
    mutating func forget(_ keys: [String]) {
        for key in keys {
            reached[key, default: 0] -= 1
            finished[key, default: 0] -= 1
        }
    }

    func countsAfterSuspending(on key: String) -> [String: Int] { [key: reached[key, default: 0] + 1] }

    func countsToStore(with changes: [String: Int]) -> [String: Int] {
        finished.merging(changes) { _, change in change }.filter { $0.value != 1 }
    }
}
