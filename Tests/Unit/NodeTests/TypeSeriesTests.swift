import ApusPrimitives
import ApusService
import Testing

@testable import ApusNodeCore

@Suite struct TypeSeriesTests {
    @Test(arguments: [0, 1]) func typesOverTheLimitShareTheOtherSeries(excess: Int) {
        var types = TypeSeries()
        for number in 0..<Limits.typesWithMetrics + excess {
            types.recordAttemptEnd(.failed, runTime: .seconds(1), ofType: "t\(number)")
        }
        let (attempts, runs) = (types.metrics[0].series, types.metrics[1].series)
        #expect(runs.count == Limits.typesWithMetrics + 1)
        let other = attempts.first { $0.labels.map(\.value) == ["other", "failed"] }
        #expect(other?.value == .number(Double(excess)))
    }
}
