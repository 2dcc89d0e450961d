import ApusMutator
import ApusPrimitives
import Testing

@testable import ApusSchedules

@Suite struct CronFuzzTests {
    @Test func acceptedExpressionRoundTripsAndHasNextFiring() async {
        var mutator = Mutator(
            texts: ["*/15 9-17 * * mon-fri", "0 0 29 2 *", "30 5/10 1,2 ? jan-mar 0,7", "@daily"],
            words: ["*", "/", "-", ",", "?", " ", "7", "31", "59", "60", "sun", "dec"])
        let now = Timestamp(milliseconds: 1_800_000_000_000)
        let accepted = await mutator.runTexts(5000) { text in
            guard let cron = try? CronExpression(text) else { return false }
            #expect((try? CronExpression(cron.text)) == cron, "\(text.debugDescription)")
            #expect(CronTimes(cron, in: .utc).nextFiring(after: now) ?? now > now, "\(text.debugDescription)")
            return true
        }
        #expect(accepted > 200)
    }
}
