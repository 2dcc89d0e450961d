import ApusPrimitives
import ApusService
import ApusTaskLedger
import ApusWire

/// Matches tasks against the filters of a list request.
final class TaskFilter {
    private let request: ListRequest
    private let text: TextSearch?
    /// The most recently checked workflow, and whether its name matched the search text. Nil before the first check.
    /// One cached entry suffices, because the steps of a workflow are scanned consecutively.
    private var lastWorkflow: (workflow: TaskID, isMatch: Bool)?
    /// Whether each payload on disk contains the text.
    private var payloadMatches: [PayloadReference: Bool] = [:]  // Bound: the tasks of one search slice.
    private var unsearchedPayloads: [PayloadReference] = []
    /// Whether a payload could not be loaded, so that the search may have missed its task.
    private(set) var isIncomplete = false

    init(_ request: ListRequest) {
        self.request = request
        text = request.text.map(TextSearch.init)
    }

    var readsPayloads: Bool { request.readsPayloads }

    /// Returns the next payloads on disk that the calls to `matches` in `preview` need.
    func payloadsNeeded(by preview: () -> Void) -> [PayloadReference] {
        unsearchedPayloads = []
        preview()
        return Array(unsearchedPayloads.longestPrefix(within: .searchedPayloads, byteSize: \.byteCount))
    }

    func search(_ references: [PayloadReference], in loaded: PayloadLoader.Loaded) {
        for (reference, bytes) in loaded { payloadMatches[reference] = text?.matches(payload: bytes) }
        isIncomplete = references.contains { loaded[$0] == nil }
    }

    func forgetSearchedPayloads() { payloadMatches = [:] }

    func previewNextSlice(of search: TaskSearch, at now: Timestamp, on queue: isolated OwnedQueue) {
        var search = search
        _ = queue.owner.inspector.advanceTaskSearch(&search) { record in
            _ = matches(queue.recordVisibleToClients(record), at: now, on: queue)
            return nil
        }
    }

    /// Returns whether the task passes all filters. This function reads `queue.owner`, so it must not be called during
    /// a mutation of `queue.owner`.
    func matches(_ record: TaskRecord, at now: Timestamp, on queue: isolated OwnedQueue) -> Bool {
        guard request.matches(record, at: now) else { return false }
        if let wanted = request.waiting {
            let kind = TaskKind(queue: record.spec.queue, type: record.spec.type)
            guard let reason = queue.owner.waitReason(of: record),
                wanted == (reason.mayBeUnserved && request.unserved.contains(kind) ? .unserved : reason)
            else { return false }
        }
        if let wanted = request.listsMessages, isTopicMessage(record, on: queue) != wanted { return false }
        guard let text, !text.matches(record, includingPayload: request.readsPayloads) else { return true }
        if request.readsPayloads, !isIncomplete, let reference = record.spec.payloadReference {
            if payloadMatches[reference] == true { return true }
            if payloadMatches[reference] == nil { unsearchedPayloads.append(reference) }
        }
        guard let workflow = record.spec.workflow?.workflow else { return false }
        if lastWorkflow?.workflow != workflow { lastWorkflow = (workflow, hasMatchingName(queue.owner.task(workflow))) }
        return lastWorkflow?.isMatch == true
    }

    /// Like `matches`, for the filters that apply to dead letters. It may be called during a mutation of the owner.
    func matches(deadLetter record: TaskRecord, inWorkflow root: TaskRecord?, at now: Timestamp) -> Bool {
        request.matches(record, at: now) && request.includesCreationTime(of: record.id)
            && (text?.matches(record) != false || hasMatchingName(root))
    }

    private func hasMatchingName(_ workflow: TaskRecord?) -> Bool {
        text?.matches(workflow?.spec.labels[WorkflowDraft.nameLabel]) == true
    }

    /// Returns whether a workflow represents a message that was published to a topic. No flag records this, so the
    /// function checks the workflow's plan and the topic and subscription labels of one step. A message without
    /// subscribers has no steps.
    private func isTopicMessage(_ root: TaskRecord, on queue: isolated OwnedQueue) -> Bool {
        guard case .root(let plan)? = root.spec.workflow?.role, !plan.stopsOnFailure, plan.callbacks.isEmpty,
            let name = root.spec.labels[WorkflowDraft.nameLabel]
        else { return false }
        guard let labels = queue.owner.anyStep(of: root.id)?.spec.labels else { return true }
        return labels[TopicMessage.topicLabel] == name && labels[TopicMessage.subscriptionLabel] != nil
    }
}

extension ListRequest {
    var reading: TaskSearch.Scope { readsPayloads ? .payloads : text != nil || group != nil ? .texts : .names }

    func includesCreationTime(of id: TaskID) -> Bool {
        before.map { id < $0 } ?? true && since.map { id.createdAt >= $0 } ?? true
    }

    private static func key(_ key: String?, matches wanted: String?) -> Bool {
        wanted.map { ExactText.haveSameBytes($0, key ?? "") } ?? true
    }

    /// Returns whether the task passes the filters that depend only on its record.
    func matches(_ record: TaskRecord, at now: Timestamp) -> Bool {
        guard record.spec.kind.isVisibleToClients, statuses == 0 || statuses & (1 << record.status.rawValue) != 0,
            queue == nil || record.spec.queue == queue, taskType == nil || record.spec.type == taskType,
            schedule == nil || record.spec.firing?.schedule == schedule,
            workflow == nil || record.spec.workflow?.workflow == workflow
        else { return false }
        if let age {
            guard let end = record.finishedAt, now.milliseconds - end.milliseconds >= age.milliseconds else {
                return false
            }
        }
        if endedSince != nil || endedBefore != nil {
            guard let end = record.finishedAt, endedSince.map({ end >= $0 }) ?? true,
                endedBefore.map({ end < $0 }) ?? true
            else { return false }
        }
        guard labels.allSatisfy(record.spec.metadata.contains), Self.key(record.spec.fairnessKey, matches: fairnessKey),
            orderingKey == nil || Self.key(record.spec.displayedOrderingKey, matches: orderingKey)
        else { return false }
        guard error != nil || group != nil else { return true }
        guard let failure = record.failure else { return false }
        if let group, ErrorCause(of: failure).errorGroupID(forTaskType: record.spec.type) != group { return false }
        guard let error else { return true }
        return failure.type == error || failure.message.contains(error) || ErrorCause(of: failure).pattern == error
            || ErrorPattern.isPattern(error) && ErrorPattern(of: failure.message).text == error
    }
}

extension Bound {
    /// The payloads that a search loads at a time.
    fileprivate static let searchedPayloads = Bound(bytes: 1 << 20)
}
