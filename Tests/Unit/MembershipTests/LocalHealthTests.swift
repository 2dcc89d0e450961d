import ApusPrimitives
import Testing

@testable import ApusMembership

@Suite struct LocalHealthTests {
    @Test func scoreStaysWithinBounds() {
        var health = LocalHealth(levels: 8)
        health.improveScore()
        #expect(health.score == 0)
        health.worsenScore(by: 3)
        #expect(health.score == 3)
        health.improveScore()
        #expect(health.score == 2)
        health.worsenScore(by: 100)
        #expect(health.score == 7)
    }

    @Test func durationsScaleByScorePlusOne() {
        var health = LocalHealth(levels: 8)
        #expect(health.scaledByHealthScore(.milliseconds(200)) == .milliseconds(200))
        health.worsenScore(by: 7)
        #expect(health.scaledByHealthScore(.milliseconds(200)) == .milliseconds(1600))
    }
}
