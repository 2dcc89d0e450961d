/// Figures that need all values at a time.
enum Statistics {
    /// Of an even number of values, the mean of the two in the middle.
    static func median(_ values: [Double]) -> Double? {
        guard !values.isEmpty else { return nil }
        let sorted = values.sorted()
        let middle = sorted.count / 2
        guard sorted.count.isMultiple(of: 2) else { return sorted[middle] }
        // Halved before they are added: the sum of two doubles may be beyond a double.
        return sorted[middle - 1] / 2 + sorted[middle] / 2
    }
}
