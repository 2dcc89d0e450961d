import ApusPrimitives
import Testing

@testable import ApusTaskLedger

@Suite struct SlotsTests {
    @Test func aReservedSlotIsNotFreeThoughItIsIdle() {
        var slots = Slots(count: 2)
        slots.occupy(isReserved: true)
        slots.noteIdle(0)
        #expect(slots.free == 0)
        slots.noteIdle(2)
        #expect(slots.free == 1)
        slots.endReservation()
        slots.noteIdle(2)
        #expect(slots.areAllFree)
    }

    @Test func solitudeEndsWithItsOwnTask() {
        var slots = Slots(count: 2)
        slots.solitary = Sample.task(1)
        slots.endSolitude(of: Sample.task(2))
        #expect(slots.solitary == Sample.task(1))
        slots.endSolitude(of: Sample.task(1))
        #expect(slots.solitary == nil)
    }
}
