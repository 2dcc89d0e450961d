import ApusPrimitives
import ApusService
import ApusWire
import Testing

@testable import ApusNodeCore

@Suite struct AttendanceTests {
    private let attendance = WorkerPresence()

    private static func name(_ text: String) throws -> NodeName { try #require(NodeName(text)) }
    private func at(_ seconds: Double) -> Instant { .zero + .milliseconds(Int64(seconds * 1000)) }

    private func request(_ name: String = "w", process: UInt32? = nil, limit: Int = 4) throws -> LeaseRequest {
        var request = LeaseRequest(worker: try Self.name(name), taskTypes: ["a"], limit: limit, heldLeases: [])
        request.info.process = process
        return request
    }

    private func note(at seconds: Double) throws -> WorkerSnapshot {
        try #require(attendance.snapshots(at: at(seconds)).first)
    }

    @Test func a_worker_is_silent_soon_after_its_connection_was_closed() throws {
        let visit = attendance.recordRequest(try request(), at: at(0))
        #expect(try note(at: 19).pollingFor == .seconds(19))
        #expect(try !note(at: 19).isUnresponsive, "its request waits")
        attendance.recordResponse(visit, isDisconnected: true, at: at(20))
        #expect(try !note(at: 24).isUnresponsive, "it may just be asking again")
        #expect(try note(at: 26).isUnresponsive)
        #expect(try note(at: 29).sinceLastContact == .seconds(9))
        #expect(attendance.snapshots(at: at(621)).isEmpty)
    }

    @Test func one_that_says_goodbye_is_forgotten_at_once() throws {
        attendance.recordResponse(attendance.recordRequest(try request(), at: at(0)), isDisconnected: false, at: at(1))
        let last = attendance.recordRequest(try request(limit: 0), at: at(2))
        attendance.recordResponse(last, isDisconnected: false, at: at(2))
        #expect(attendance.snapshots(at: at(2)).isEmpty)
    }

    @Test func one_that_finishes_what_it_has_keeps_its_slots() throws {
        _ = attendance.recordRequest(try request(limit: 4), at: at(0))
        var stopping = try request(limit: 0)
        stopping.heldLeases = nil
        _ = attendance.recordRequest(stopping, at: at(1))
        #expect(try note(at: 1).isStopping)
        #expect(try note(at: 1).limit == 4)
    }

    /// A worker that was started anew has another process, and the old one does not come back.
    @Test func a_name_is_shared_if_a_process_comes_back_after_another_one() throws {
        _ = attendance.recordRequest(try request(process: 1), at: at(0))
        _ = attendance.recordRequest(try request(process: 2), at: at(1))
        _ = attendance.recordRequest(try request(process: 2), at: at(2))
        #expect(try !note(at: 2).isNameShared)
        _ = attendance.recordRequest(try request(process: 1), at: at(3))
        #expect(try note(at: 3).isNameShared)
        #expect(
            WorkerWarnings.sharedNameWarnings(for: [try note(at: 3)]).first?.contains("use the same name (w)") == true)
        _ = attendance.recordRequest(try request(process: 1), at: at(4))
        #expect(try !note(at: 120).isNameShared, "nobody has seen the other one for long")
    }

    @Test func a_name_is_shared_if_requests_that_are_waited_for_cut_each_other_short() throws {
        func cross(_ count: Int, isLost: Bool, from start: Double) throws {
            var last = attendance.recordRequest(try request(), at: at(start))
            for place in 1...count {
                let next = attendance.recordRequest(try request(), at: at(start + Double(place) / 100))
                attendance.recordResponse(last, isDisconnected: isLost, at: at(start + Double(place) / 100))
                last = next
            }
        }
        try cross(100, isLost: true, from: 0)
        #expect(try !note(at: 1).isNameShared, "one process gives its requests up, and asks anew")
        try cross(100, isLost: false, from: 20)
        #expect(try note(at: 21).isNameShared)
    }

    @Test func slots_that_hang_are_told_until_the_worker_is_gone() throws {
        var hanging = WorkerSnapshot(name: try Self.name("pdf"), taskTypes: ["a"], limit: 4)
        hanging.info = WorkerInfo(host: "web-3", slots: 8, stuck: 2)
        let sentence = try #require(WorkerWarnings.stuckHandlerWarnings(for: [hanging]).first)
        #expect(sentence.contains("2 of 8 slots on pdf (web-3)"))
        hanging.sinceLastContact = .seconds(60)
        #expect(WorkerWarnings.stuckHandlerWarnings(for: [hanging]) == [])
    }
}
