/// Statistics that need all values in memory.
enum Statistics {
    /// Returns the median, or nil if there are no values. For an even count, this is the mean of the two middle values.
    static func median(_ values: [Double]) -> Double? {
        guard !values.isEmpty else { return nil }
        let sorted = values.indexSorted()
        let middle = sorted.count / 2
        guard sorted.count.isMultiple(of: 2) else { return sorted[middle] }
        // Halve before adding, because the sum of two doubles can overflow.
        return sorted[middle - 1] / 2 + sorted[middle] / 2
    }
}
