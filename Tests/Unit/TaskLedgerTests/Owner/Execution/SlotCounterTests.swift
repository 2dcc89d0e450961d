import ApusPrimitives
import Testing

@testable import ApusTaskLedger

@Suite struct SlotCounterTests {
    @Test func reservedSlotIsNotFreeEvenWhenIdle() {
        var slots = SlotCounter(count: 2)
        slots.occupySlot(isReserved: true)
        slots.updateFreeCount(idleSlots: 0)
        #expect(slots.free == 0)
        slots.updateFreeCount(idleSlots: 2)
        #expect(slots.free == 1)
        slots.endReservation()
        slots.updateFreeCount(idleSlots: 2)
        #expect(slots.areAllFree)
    }

    @Test func isolationEndsOnlyWhenTheIsolatedTaskEnds() {
        var slots = SlotCounter(count: 2)
        slots.isolatedTask = Sample.task(1)
        slots.endIsolation(of: Sample.task(2))
        #expect(slots.isolatedTask == Sample.task(1))
        slots.endIsolation(of: Sample.task(1))
        #expect(slots.isolatedTask == nil)
    }
}
