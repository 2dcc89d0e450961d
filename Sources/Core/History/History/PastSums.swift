public import ApusPrimitives

/// The answer to a `PastQuery`. That of a cluster is the sum of those of its nodes.
public struct PastSums: Hashable, Sendable {
    private struct Step: Hashable {
        var sampled: UInt64 = 0
        var figures = PastFigures()
    }

    public struct Total: Hashable, Sendable {
        public var figures = PastFigures()
        /// The step in which the 95th percentile of the run times was highest at one owner; nil: nothing ran.
        public fileprivate(set) var worstAt: Timestamp?
        fileprivate var worstRun = Duration.zero

        fileprivate mutating func note(run: Duration, at time: Timestamp) {
            if let worstAt, (run, time) < (worstRun, worstAt) { return }
            (worstRun, worstAt) = (run, time)
        }
    }

    private var steps: [Timestamp: Step] = [:]  // Bound: `Limits.pastSteps`.
    /// By the names of types, or of queues.
    public private(set) var totals: [String: Total] = [:]  // Bound: `Limits.pastTotals`, and `other`.
    public private(set) var errors = PastErrors()

    public init() {}

    /// Ascending. `waiting` is the mean of the minutes in which it was counted.
    public var rows: [(at: Timestamp, figures: PastFigures, waiting: Double?)] {
        steps.sorted { $0.key < $1.key }.map { at, step in
            (at, step.figures, Self.mean(step.figures, minutes: step.sampled.nonzeroBitCount))
        }
    }

    /// The mean of the waiting tasks of a total; nil: they were never counted.
    public func waiting(of total: Total) -> Double? {
        Self.mean(total.figures, minutes: steps.values.reduce(0) { $0 + $1.sampled.nonzeroBitCount })
    }

    private static func mean(_ figures: PastFigures, minutes: Int) -> Double? {
        minutes == 0 ? nil : Double(figures.waitingMinutes) / Double(minutes)
    }

    /// - Parameter rows: of one sheet, in which the worst steps are looked for.
    mutating func add(_ rows: [PastRow], for query: PastQuery) {
        var runs: [String: [Timestamp: DurationSketch]] = [:]
        for row in rows where row.at >= query.from && row.at < query.until {
            let at = query.step.begin(of: row.at)
            var step = steps.removeValue(forKey: at) ?? Step()
            step.sampled |= row.sampled
            for (subject, figures) in row.figures where query.covers(subject) {
                step.figures.add(figures)
                guard let by = query.by else { continue }
                let name = by == .queue ? subject.queue : subject.taskType
                if name.isEmpty { continue }
                let place = place(of: name)
                totals[place, default: Total()].figures.add(figures)
                runs[place, default: [:]][at, default: DurationSketch()].add(figures.runs)
            }
            steps[at] = step
            for error in row.errors.all where query.covers(error.subject) { errors.add(error) }
        }
        for (name, sketches) in runs {
            for (at, sketch) in sketches {
                if let run = sketch.quantile(0.95) { totals[name]?.note(run: run, at: at) }
            }
        }
    }

    public mutating func add(_ other: PastSums) {
        for (at, step) in other.steps {
            steps[at, default: Step()].sampled |= step.sampled
            steps[at]?.figures.add(step.figures)
        }
        for (name, total) in other.totals.sorted(by: { $0.key < $1.key }) {
            let place = place(of: name)
            totals[place, default: Total()].figures.add(total.figures)
            if let at = total.worstAt { totals[place]?.note(run: total.worstRun, at: at) }
        }
        for error in other.errors.all { errors.add(error) }
    }

    private func place(of name: String) -> String {
        totals.count < Limits.pastTotals || totals[name] != nil ? name : PastRow.Subject.other.taskType
    }
}

extension PastSums: Packable {
    public func pack(into packer: inout Packer) {
        packer.list(steps.sorted { $0.key < $1.key }) { packer, step in
            packer.part { packer in
                packer.time(step.key)
                packer.number(step.value.sampled)
                step.value.figures.pack(into: &packer)
            }
        }
        packer.list(totals.sorted { $0.key < $1.key }) { packer, total in
            packer.part { packer in
                packer.text(total.key)
                packer.optional(total.value.worstAt) { $0.time($1) }
                packer.number(UInt64(clamping: total.value.worstRun.nanoseconds / 1000))
                total.value.figures.pack(into: &packer)
            }
        }
        errors.pack(into: &packer)
    }

    public init(from unpacker: inout Unpacker) throws(Garbled) {
        let found = try unpacker.list { unpacker in
            try unpacker.part { (try $0.time(), Step(sampled: try $0.number(), figures: try PastFigures(from: &$0))) }
        }
        let named = try unpacker.list { unpacker in
            try unpacker.part { unpacker in
                let name = try unpacker.text()
                var total = Total()
                total.worstAt = try unpacker.optional { try $0.time() }
                total.worstRun = .microseconds(try unpacker.size(upTo: 1 << 50))
                total.figures = try PastFigures(from: &unpacker)
                return (name, total)
            }
        }
        guard found.count <= Limits.pastSteps, named.count <= Limits.pastTotals + 1 else { throw Garbled() }
        steps = Dictionary(found) { first, _ in first }
        totals = Dictionary(named) { first, _ in first }
        errors = try PastErrors(from: &unpacker)
    }
}

extension Limits {
    /// Types, or queues, that an answer has totals of.
    public static let pastTotals = 1000
}
