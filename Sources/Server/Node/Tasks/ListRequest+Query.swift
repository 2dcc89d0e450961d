import ApusPrimitives
import ApusService
import ApusWire

extension ListRequest {
    /// The feature level that a node needs to understand all of the request's filters.
    var requiredFeatureLevel: UInt64 {
        fairnessKey != nil || orderingKey != nil || isDryRun ? Limits.featureLevel : 0
    }

    init(_ query: TaskQuery, limit: Int) {
        var statuses: UInt8 = 0
        for status in query.statuses { statuses |= 1 << status.rawValue }
        self.init(
            statuses: statuses, queue: query.queue, taskType: query.taskType, age: query.age, error: query.error,
            before: query.before, limit: UInt32(clamping: limit), listsWorkflows: query.listsWorkflows,
            schedule: query.schedule)
        labels = query.labels
        since = query.since
        text = query.text
        readsPayloads = query.searchesPayloads
        ids = query.ids
        waiting = query.waiting
        workflow = query.workflow
        group = query.group
        endedSince = query.endedSince
        endedBefore = query.endedBefore
        (fairnessKey, orderingKey) = (query.fairnessKey, query.orderingKey)
        listsMessages = query.listsMessages
        budget = query.scanLimit.map { UInt32(clamping: $0) }
    }
}
