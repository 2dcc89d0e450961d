import ApusPrimitives

extension Duration {
    /// Parses a duration in a flag or a setting: `500ms`, `30s`, `1.5m`, `2h`, `7d` or `1h30m`.
    ///
    /// - Parameter bareUnit: The unit of a number without a suffix.
    package init?(argument: String, bareUnit: Duration = .seconds(1)) {
        let units = ["ms": 0.001, "s": 1, "m": 60, "h": 3600, "d": 86_400]
        var seconds = 0.0
        if let number = Double(argument) {
            seconds = number * bareUnit.secondsValue
        } else if let number = Double(argument.dropLast()), let unit = units[String(argument.suffix(1))] {
            seconds = number * unit
        } else {
            var rest = argument[...]
            repeat {
                let digits = rest.prefix { $0.isNumber || $0 == "." }
                let suffix = rest.dropFirst(digits.count).prefix(while: \.isLetter)
                guard let number = Double(digits), let unit = units[String(suffix)] else { return nil }
                seconds += number * unit
                rest = rest.dropFirst(digits.count + suffix.count)
            } while !rest.isEmpty
        }
        // The upper limit, 136 years, keeps later arithmetic from overflowing. NaN fails both comparisons.
        guard seconds >= 0, seconds <= Double(UInt32.max) else { return nil }
        self = .microseconds(Int64((seconds * 1_000_000).rounded()))
    }

    /// The duration in the largest unit that divides it, in the form that `init(argument:)` parses.
    package var argumentText: String {
        let total = Int64((self / .milliseconds(1)).rounded())
        guard total != 0 else { return "0" }
        let units: [(suffix: String, size: Int64)] = [("d", 86_400_000), ("h", 3_600_000), ("m", 60_000), ("s", 1000)]
        return units.first { total % $0.size == 0 }.map { "\(total / $0.size)\($0.suffix)" } ?? "\(total)ms"
    }
}
