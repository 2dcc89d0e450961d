import ApusPrimitives
import Testing

@Suite struct DurationSketchTests {
    @Test(arguments: [0.5, 0.95, 0.99, 1.0]) func quantilesAreWithinErrorBound(fraction: Double) throws {
        var random = SeededGenerator(seed: 4)
        var sketch = DurationSketch()
        var all: [Double] = []
        for _ in 0..<20_000 {
            // The durations span seven orders of magnitude.
            let exponent = Double.random(in: 0...23, using: &random)
            var microseconds = 10.0
            for _ in 0..<Int(exponent) { microseconds *= 2 }
            microseconds *= 1 + exponent - exponent.rounded(.down)
            sketch.add(.nanoseconds(Int64(microseconds * 1000)))
            all.append(microseconds)
        }
        all.sort()
        let exact = all[min(all.count - 1, Int((fraction * Double(all.count)).rounded(.up)) - 1)]
        let estimate = Double(try #require(sketch.quantile(fraction)).nanoseconds) / 1000
        #expect(abs(estimate - exact) <= exact * 0.063 + 1, "\(estimate) for \(exact)")
    }

    @Test func mergedSketchesEqualCombinedSketch() {
        var (a, b, both) = (DurationSketch(), DurationSketch(), DurationSketch())
        for number in 0..<1000 {
            let duration = Duration.microseconds(number * number)
            if number.isMultiple(of: 3) { a.add(duration) } else { b.add(duration) }
            both.add(duration)
        }
        a.add(b)
        #expect(a == both)
        #expect(a.total == 1000)
    }

    @Test func emptySketchHasNoQuantileAndExtremesAreClamped() {
        #expect(DurationSketch().quantile(0.5) == nil)
        var sketch = DurationSketch()
        sketch.add(.seconds(1_000_000_000))
        sketch.add(.zero)
        sketch.add(.seconds(-5))
        #expect(sketch.counts.count == DurationSketch.bucketCount)
        #expect(sketch.quantile(0.5) == .zero)
        #expect(DurationSketch(counts: sketch.counts) == sketch)
        #expect(DurationSketch(counts: [1, 0]) == nil)
        #expect(DurationSketch(counts: Array(repeating: 1, count: DurationSketch.bucketCount + 1)) == nil)
    }
}
