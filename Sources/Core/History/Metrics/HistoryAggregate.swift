public import ApusPrimitives

/// The result of a `HistoryQuery`. The cluster's result is the sum of its nodes' results.
public struct HistoryAggregate: Hashable, Sendable {
    private struct Interval: Hashable {
        var sampled: UInt64 = 0
        var stats = HistoryStats()
    }

    public struct Total: Hashable, Sendable {
        public var stats = HistoryStats()
        /// The start of the time interval in which tasks ran slowest. Intervals are compared by the highest
        /// 95th-percentile run time on any single node. Nil if no task ran.
        public fileprivate(set) var worstAt: Timestamp?
        fileprivate var worstRun = Duration.zero

        fileprivate mutating func recordRunTimeIfWorst(_ run: Duration, at time: Timestamp) {
            if let worstAt, (run, time) < (worstRun, worstAt) { return }
            (worstRun, worstAt) = (run, time)
        }
    }

    private var intervals: [Timestamp: Interval] = [:]  // Bound: at most `Limits.historyQueryIntervals` entries.
    /// The totals, keyed by task type or by queue name.
    public private(set) var totals: [String: Total] = [:]  // Bound: at most `Limits.historyTotals` + 1 entries.
    public private(set) var errors = HistoryErrorCounts()

    public init() {}

    /// One row per time interval, in time order. `waiting` is the mean number of waiting tasks over the sampled
    /// minutes, or nil if no minute was sampled.
    public var rows: [(at: Timestamp, stats: HistoryStats, waiting: Double?)] {
        intervals.indexSorted { $0.key < $1.key }.map { at, interval in
            (
                at, interval.stats,
                Self.meanWaitingTaskCount(interval.stats, sampledMinutes: interval.sampled.nonzeroBitCount)
            )
        }
    }

    /// Returns the mean number of waiting tasks for the task type or queue that `total` describes. Returns nil if the
    /// number of waiting tasks was never sampled.
    public func meanWaitingTaskCount(of total: Total) -> Double? {
        Self.meanWaitingTaskCount(
            total.stats, sampledMinutes: intervals.values.reduce(0) { $0 + $1.sampled.nonzeroBitCount })
    }

    private static func meanWaitingTaskCount(_ stats: HistoryStats, sampledMinutes: Int) -> Double? {
        sampledMinutes == 0 ? nil : Double(stats.waitingMinutes) / Double(sampledMinutes)
    }

    /// Adds the rows that match `query`.
    ///
    /// - Parameter rows: The rows of one segment (one node process for one hour). The p95 run times behind
    ///   `Total.worstAt` are computed from these rows alone.
    mutating func add(_ rows: [HistoryRow], for query: HistoryQuery) {
        var runs: [String: [Timestamp: DurationSketch]] = [:]
        for row in rows where row.at >= query.from && row.at < query.until {
            let at = query.resolution.start(of: row.at)
            var interval = intervals.removeValue(forKey: at) ?? Interval()
            interval.sampled |= row.sampled
            for (subject, stats) in row.stats where query.covers(subject) {
                interval.stats.add(stats)
                guard let by = query.by else { continue }
                let name = by == .queue ? subject.queue : subject.taskType
                if name.isEmpty { continue }
                let key = keyInTotals(forTypeOrQueue: name)
                totals[key, default: Total()].stats.add(stats)
                runs[key, default: [:]][at, default: DurationSketch()].add(stats.runs)
            }
            intervals[at] = interval
            for error in row.errors.all where query.covers(error.subject) { errors.add(error) }
        }
        for (name, sketches) in runs {
            for (at, sketch) in sketches {
                if let run = sketch.quantile(0.95) { totals[name]?.recordRunTimeIfWorst(run, at: at) }
            }
        }
    }

    public mutating func add(_ other: HistoryAggregate) {
        for (at, interval) in other.intervals {
            intervals[at, default: Interval()].sampled |= interval.sampled
            intervals[at]?.stats.add(interval.stats)
        }
        for (name, total) in other.totals.indexSorted(by: { $0.key < $1.key }) {
            let key = keyInTotals(forTypeOrQueue: name)
            totals[key, default: Total()].stats.add(total.stats)
            if let at = total.worstAt { totals[key]?.recordRunTimeIfWorst(total.worstRun, at: at) }
        }
        for error in other.errors.all { errors.add(error) }
    }

    private func keyInTotals(forTypeOrQueue name: String) -> String {
        totals.count < Limits.historyTotals || totals[name] != nil ? name : HistoryRow.Subject.other.taskType
    }
}

extension HistoryAggregate: Packable {
    public func pack(into writer: inout ByteWriter) {
        writer.writeArrayOfSections(intervals.indexSorted { $0.key < $1.key }) { writer, interval in
            writer.writeTimestamp(interval.key)
            writer.writeVarint(interval.value.sampled)
            interval.value.stats.pack(into: &writer)
        }
        writer.writeArrayOfSections(totals.indexSorted { $0.key < $1.key }) { writer, total in
            writer.writePackedText(total.key)
            writer.writeOptional(total.value.worstAt) { $0.writeTimestamp($1) }
            writer.writeVarint(UInt64(clamping: total.value.worstRun.nanoseconds / 1000))
            total.value.stats.pack(into: &writer)
        }
        errors.pack(into: &writer)
    }

    public init(from reader: inout ByteReader) throws(WireError) {
        let found = try reader.readArrayOfSections(upTo: Limits.historyQueryIntervals, fieldName: "steps") {
            reader throws(WireError) in
            (
                try reader.readTimestamp(),
                Interval(sampled: try reader.readVarint(), stats: try HistoryStats(from: &reader))
            )
        }
        let named = try reader.readArrayOfSections(upTo: Limits.historyTotals + 1, fieldName: "totals") {
            reader throws(WireError) in
            let name = try reader.readPackedText()
            var total = Total()
            total.worstAt = try reader.readOptionalTimestamp()
            total.worstRun = .microseconds(try reader.readSize(upTo: 1 << 50))
            total.stats = try HistoryStats(from: &reader)
            return (name, total)
        }
        intervals = Dictionary(found) { first, _ in first }
        totals = Dictionary(named) { first, _ in first }
        errors = try HistoryErrorCounts(from: &reader)
    }
}

extension Limits {
    /// The maximum number of task types or queues that have their own total in one result.
    public static let historyTotals = 1000
}
