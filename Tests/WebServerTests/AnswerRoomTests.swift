import ApusPrimitives
import Synchronization
import Testing

@testable import ApusWebServer

@Suite struct AnswerRoomTests {
    private func asked(_ bytes: [Int], takenBefore taken: Int = 0, at seconds: Int = 0) -> (AnswerRoom, [String]) {
        let told = Mutex<[String]>([])
        var room = AnswerRoom(limit: 100)
        room.take(taken)
        for bytes in bytes {
            room.ask(for: bytes, until: .zero + .seconds(10)) { hasRoom in
                told.withLock { $0.append("\(bytes) \(hasRoom)") }
            }
        }
        for (grant, hasRoom) in room.decide(at: .zero + .seconds(seconds)) { grant(hasRoom) }
        return (room, told.withLock { $0 })
    }

    @Test func thereIsRoomInTheOrderOfAsking() {
        let (room, told) = asked([60, 50, 10])
        #expect(told == ["60 true"], "the small one does not pass the larger one, which would wait for ever")
        #expect(room.taken == 60 && room.isShort)
    }

    @Test func theRoomIsGivenToItsLastByte() {
        #expect(asked([60, 40]).1 == ["60 true", "40 true"])
        #expect(asked([60, 41]).1 == ["60 true"])
    }

    @Test func whatIsLargerThanAllTheRoomGetsItAlone() {
        #expect(asked([500, 1]).1 == ["500 true"])
        #expect(asked([500], takenBefore: 1).1 == [])
    }

    @Test func nobodyWaitsForEver() {
        let (room, told) = asked([60, 50, 10], at: 10)
        #expect(told == ["60 true", "50 false", "10 true"])
        #expect(room.taken == 70 && !room.isShort)
    }

    @Test func whatWasMadeWithoutAskingCounts() {
        let (room, told) = asked([60], takenBefore: 101)
        #expect(told.isEmpty && room.isShort)
    }
}
