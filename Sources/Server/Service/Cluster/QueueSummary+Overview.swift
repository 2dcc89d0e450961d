import ApusPrimitives

extension [QueueSummary] {
    /// The few queues that an overview of the cluster needs, in their present order, which must be by name.
    ///
    /// - The paused queue and the unpaused queue with the longest wait. The first name wins a tie.
    /// - The first two queues for each wait reason, which tell whether the reason applies to only one queue.
    /// - The first two queues, which tell whether the cluster has only one.
    public var overview: [QueueSummary] {
        var selected = Set(indices.prefix(2))
        var longestWaits: [Bool: (index: Int, milliseconds: Int64)] = [:]
        var queueCounts: [WaitReason: Int] = [:]
        for index in indices {
            let isPaused = self[index].settings.isPaused
            // Compare at the precision of the response, so that a client finds the same queue in the full list.
            if let age = self[index].oldestAge?.milliseconds, age > longestWaits[isPaused]?.milliseconds ?? .min {
                longestWaits[isPaused] = (index, age)
            }
            for (reason, tasks) in self[index].waiting ?? [:] where tasks > 0 && queueCounts[reason, default: 0] < 2 {
                queueCounts[reason, default: 0] += 1
                selected.insert(index)
            }
        }
        return selected.union(longestWaits.values.map(\.index)).indexSorted().map { self[$0] }
    }
}
