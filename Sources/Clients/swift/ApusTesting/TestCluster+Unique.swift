import Apus
import Foundation

/// The deduplication options of a submission, decoded from its `unique` JSON member.
struct TestUnique: Decodable {
    let key: String
    let onRepeat: String
    let until: RawJSON?
    let atMost: Double?
    let size: Int?
    let align: Double?

    private enum CodingKeys: String, CodingKey {
        case key, until, size, align
        case onRepeat = "on_repeat"
        case atMost = "at_most"
    }

    /// Returns the key, with its `{{payload.NAME}}` placeholders replaced by values from the payload.
    func resolvedKey(for payload: RawJSON) throws -> String {
        try key.replacing(/\{\{\s*([^{}\s]+)\s*\}\}/) { match in
            let steps = match.1.split(separator: ".")
            let value = steps.dropFirst().reduce(steps.first == "payload" ? payload : nil) { (value: RawJSON?, step) in
                guard let elements = value?.elements else { return value?[String(step)] }
                return Int(step).flatMap { elements.indices.contains($0) ? elements[$0] : nil }
            }
            guard let value, value != .null else {
                throw Refused(
                    status: 422, detail: "/unique/key: refers to \"\(match.1)\", which is missing or null")
            }
            return value.string ?? value.description
        }
    }
}

extension TestSubmission {
    /// Returns the queue, type and unique key, which together identify duplicates, or nil without a unique key.
    func uniqueKey() throws -> [String]? {
        guard let unique else { return nil }
        return [queue, taskType, try unique.resolvedKey(for: payload)]
    }
}

/// Deduplication: submissions with the same unique key are merged into the pending task.
extension TestCluster {
    /// Merges a submission into an existing task with the same unique key, if the policy allows it.
    ///
    /// - Returns: The ID of the existing task, or nil if the submission becomes a new task.
    func merge(_ task: inout TestTask, intoTaskWithUniqueKey uniqueKey: [String]?) -> String? {
        guard let uniqueKey, let unique = task.submission.unique else { return nil }
        let payload = task.submission.payload
        let earlier = tasks.indices.filter { tasks[$0].uniqueKey == uniqueKey }
        task.uniqueKey = uniqueKey
        task.uniquePlace = (earlier.count, time)
        if let limit = unique.atMost { task.due = min(task.due, time + .seconds(limit)) }
        // Delay the task until the next multiple of `align` seconds. The multiples count from the start of virtual time
        // instead of the real clock, so that tests are deterministic.
        if let align = unique.align { task.due = .seconds(((time.seconds / align).rounded(.down) + 1) * align) }
        if unique.onRepeat == "append" { task.submission.payload = .array([payload]) }
        guard let index = earlier.first(where: { tasks[$0].uniquePlace.position == earlier.count - 1 }) else {
            return nil
        }
        let last = tasks[index]
        let isUnstarted = last.isUnfinished && last.attempt == 0
        if unique.onRepeat == "keep" {
            if last.status == .cancelled || last.status == .expired { return nil }
            if let seconds = unique.until.flatMap({ Double($0.description) }) {
                return time < last.uniquePlace.time + .seconds(seconds) ? last.id : nil
            }
            return (unique.until?.string == "end" ? last.isUnfinished : isUnstarted) ? last.id : nil
        }
        guard isUnstarted, let existing = last.submission.unique, existing.onRepeat == unique.onRepeat else {
            return nil
        }
        if unique.onRepeat == "replace" {
            tasks[index].submission.payload = payload
            tasks[index].due = min(task.due, existing.atMost.map { last.submittedAt + .seconds($0) } ?? task.due)
            tasks[index].expiry = task.expiry
            return last.id
        }
        guard let elements = last.submission.payload.elements, elements.count < existing.size ?? .max,
            unique.align == nil || task.due <= last.due
        else { return nil }
        tasks[index].submission.payload = .array(elements + [payload])
        tasks[index].expiry = task.expiry.flatMap { new in last.expiry.map { max($0, new) } }
        if elements.count + 1 == existing.size { tasks[index].due = time }
        return last.id
    }

    /// Deduplicates the tasks whose dependencies have finished, and gives each duplicate the other task's outcome.
    func applyDeferredUniqueKeys() {
        for index in tasks.indices where tasks[index].isUnfinished && tasks[index].deferredUniqueKey != nil {
            var task = tasks[index]
            let runsAfterFailure = task.submission.onDependencyFailure == "run"
            guard parents(of: task).allSatisfy({ runsAfterFailure ? !$0.isUnfinished : $0.status == .completed }) else {
                continue
            }
            let (mergedID, uniqueKey) = (task.mergedInto, task.deferredUniqueKey)
            let known = tasks.first { $0.id == mergedID && $0.status != .cancelled && $0.status != .expired }
            let otherID = known?.id ?? merge(&task, intoTaskWithUniqueKey: uniqueKey)
            task.mergedInto = otherID
            if let other = tasks.first(where: { $0.id == otherID }) {
                task.uniqueKey = nil
                if !other.isUnfinished {
                    (task.status, task.result, task.error) = (other.status, other.result, other.error)
                }
            } else {
                task.deferredUniqueKey = nil
            }
            tasks[index] = task
        }
    }

    /// Returns whether an earlier task with the same unique key is unfinished. Such tasks run one at a time.
    func isBlockedByUniqueKey(_ task: TestTask) -> Bool {
        guard let uniqueKey = task.uniqueKey, task.isUnfinished else { return false }
        return tasks.contains {
            $0.uniqueKey == uniqueKey && $0.isUnfinished && $0.uniquePlace.position < task.uniquePlace.position
        }
    }
}
