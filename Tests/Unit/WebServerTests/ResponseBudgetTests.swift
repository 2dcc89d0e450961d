import ApusPrimitives
import Synchronization
import Testing

@testable import ApusWebServer

@Suite struct ResponseBudgetTests {
    private func requestBudget(_ bytes: [Int], alreadyUsed usedBytes: Int = 0, at seconds: Int = 0) -> (
        ResponseBudget, [String]
    ) {
        let decisions = Mutex<[String]>([])
        var budget = ResponseBudget(limit: 100)
        budget.adjustUsedBytes(by: usedBytes)
        for bytes in bytes {
            budget.requestReservation(for: bytes, until: .zero + .seconds(10)) { isGranted in
                decisions.withLock { $0.append("\(bytes) \(isGranted)") }
            }
        }
        for (grant, isGranted) in budget.takeGrantedOrExpiredWaiters(at: .zero + .seconds(seconds)) { grant(isGranted) }
        return (budget, decisions.withLock { $0 })
    }

    @Test func budgetIsGrantedInRequestOrder() {
        let (budget, decisions) = requestBudget([60, 50, 10])
        #expect(decisions == ["60 true"], "a small response must not overtake a larger one, which would starve")
        #expect(budget.usedBytes == 60 && budget.isUnderPressure)
    }

    @Test func budgetIsGrantedUpToExactLimit() {
        #expect(requestBudget([60, 40]).1 == ["60 true", "40 true"])
        #expect(requestBudget([60, 41]).1 == ["60 true"])
    }

    @Test func oversizedRequestIsGrantedOnlyWhenBudgetIsUnused() {
        #expect(requestBudget([500, 1]).1 == ["500 true"])
        #expect(requestBudget([500], alreadyUsed: 1).1 == [])
    }

    @Test func waiterIsRejectedAtDeadline() {
        let (budget, decisions) = requestBudget([60, 50, 10], at: 10)
        #expect(decisions == ["60 true", "50 false", "10 true"])
        #expect(budget.usedBytes == 70 && !budget.isUnderPressure)
    }

    @Test func unreservedUsageCountsAgainstBudget() {
        let (budget, decisions) = requestBudget([60], alreadyUsed: 101)
        #expect(decisions.isEmpty && budget.isUnderPressure)
    }
}
