import ApusPrimitives
import Synchronization
import Testing

@testable import ApusWebServer

@Suite struct AnswerRoomTests {
    private func polled(_ bytes: [Int], takenBefore taken: Int = 0, at seconds: Int = 0) -> (ResponseBudget, [String]) {
        let told = Mutex<[String]>([])
        var room = ResponseBudget(limit: 100)
        room.addUsage(taken)
        for bytes in bytes {
            room.requestReservation(for: bytes, until: .zero + .seconds(10)) { hasRoom in
                told.withLock { $0.append("\(bytes) \(hasRoom)") }
            }
        }
        for (grant, hasRoom) in room.resolveWaiters(at: .zero + .seconds(seconds)) { grant(hasRoom) }
        return (room, told.withLock { $0 })
    }

    @Test func thereIsRoomInTheOrderOfAsking() {
        let (room, told) = polled([60, 50, 10])
        #expect(told == ["60 true"], "the small one does not pass the larger one, which would wait for ever")
        #expect(room.usedBytes == 60 && room.isUnderPressure)
    }

    @Test func theRoomIsGivenToItsLastByte() {
        #expect(polled([60, 40]).1 == ["60 true", "40 true"])
        #expect(polled([60, 41]).1 == ["60 true"])
    }

    @Test func whatIsLargerThanAllTheRoomGetsItAlone() {
        #expect(polled([500, 1]).1 == ["500 true"])
        #expect(polled([500], takenBefore: 1).1 == [])
    }

    @Test func nobodyWaitsForEver() {
        let (room, told) = polled([60, 50, 10], at: 10)
        #expect(told == ["60 true", "50 false", "10 true"])
        #expect(room.usedBytes == 70 && !room.isUnderPressure)
    }

    @Test func whatWasMadeWithoutAskingCounts() {
        let (room, told) = polled([60], takenBefore: 101)
        #expect(told.isEmpty && room.isUnderPressure)
    }
}
