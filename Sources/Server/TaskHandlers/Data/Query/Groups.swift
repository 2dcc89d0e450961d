import ApusTaskExecution

/// Groups rows by their key columns, and accumulates the aggregates of each group. Groups are ordered by their first
/// row.
struct Groups {
    private let query: DataQuery
    private let keys: [(column: Column, place: Int)]
    /// The input column of each aggregate and its position in a row. Nil for an aggregate that counts rows.
    private let sources: [(column: Column, place: Int)?]
    private var indexByKey: [[Cell]: Int] = [:]  // Bound: at most `HandlerLimits.dataGroups` entries.
    private var key: [Cell] = []
    private var firstKeys: [[Cell]] = []
    /// One accumulator per group and aggregate. The accumulators of each group are adjacent.
    private var accumulators: [Accumulator] = []
    /// The total number of values held in memory for medians.
    private var medianValueCount = 0
    /// One running sum per aggregate, over all groups, used to detect a total row.
    private var sums: [RunningSum]

    init(_ query: DataQuery, keys: [(column: Column, place: Int)], sources: [(column: Column, place: Int)?]) {
        self.query = query
        self.keys = keys
        self.sources = sources
        sums = sources.map { _ in RunningSum() }
        // Without `group_by`, there is exactly one group, even if there are no rows.
        if keys.isEmpty { addGroup() }
    }

    private mutating func addGroup() {
        indexByKey[key] = firstKeys.count
        firstKeys.append(key)
        for (aggregate, source) in zip(query.aggregates, sources) {
            accumulators.append(aggregate.makeAccumulator(for: source?.column))
        }
    }

    /// Returns an aggregated column whose last value equals the sum of its earlier values, of which at least `terms`
    /// must be non-zero. Returns nil if there is no such column.
    func columnEndingWithTotal(minimumTermCount terms: Int) -> Column? {
        zip(sums, sources).first { $0.0.endsWithTotal && $0.0.termCount >= terms }?.1?.column
    }

    mutating func addRow(_ row: [Cell], warnings: inout DataWarnings) throws(HandlerError) {
        key.removeAll(keepingCapacity: true)
        for (_, place) in keys { key.append(row[place]) }
        var number = indexByKey[key] ?? firstKeys.count
        if number == firstKeys.count {
            guard number < HandlerLimits.dataGroups, accumulators.count < HandlerLimits.dataCells else {
                throw Self.tooLargeError("payload.group_by produces more than \(number) groups")
            }
            addGroup()
        } else {
            for index in key.indices {
                warnings.warnIfEqualNumbersAreSpelledDifferently(
                    firstKeys[number][index], key[index], in: keys[index].column)
            }
        }
        number *= sources.count
        for (offset, source) in sources.enumerated() {
            guard let source else {
                accumulators[number + offset].add(.boolean(true))
                continue
            }
            let cell = row[source.place]
            let value = query.aggregates[offset].operation == .count ? cell : source.column.comparableValue(of: cell)
            sums[offset].add(value.double ?? 0)
            if value.isNull { continue }
            accumulators[number + offset].add(value, originalCell: cell)
            if case .median = query.aggregates[offset].operation {
                medianValueCount += 1
                guard medianValueCount <= HandlerLimits.dataCells else {
                    throw Self.tooLargeError(
                        "median is limited to \(HandlerLimits.dataCells) values, because it keeps them all in memory")
                }
            }
        }
    }

    private static func tooLargeError(_ message: String) -> HandlerError {
        HandlerError(type: "too_large", message: message, isRetryable: false)
    }

    /// Returns a table with one row per group: the key columns, followed by the aggregates.
    func makeResultTable() throws(HandlerError) -> DataTable {
        var columns = keys.map(\.column)
        var cells = keys.indices.map { key in firstKeys.map { $0[key] } }
        for (offset, aggregate) in query.aggregates.enumerated() {
            var results: [Cell] = []
            for group in firstKeys.indices {
                results.append(try aggregate.resultCell(of: accumulators[group * sources.count + offset]))
            }
            var column = Column(name: aggregate.name, of: results)
            if [.min, .max].contains(aggregate.operation) { column.collation = sources[offset]?.column.collation }
            columns.append(column)
            cells.append(results)
        }
        return DataTable(columns: columns, cells: cells, rowCount: firstKeys.count)
    }
}
