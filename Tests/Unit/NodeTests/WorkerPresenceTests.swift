import ApusPrimitives
import ApusService
import ApusWire
import Testing

@testable import ApusNodeCore

@Suite struct WorkerPresenceTests {
    private let presence = WorkerPresence()

    private static func name(_ text: String) throws -> NodeName { try #require(NodeName(text)) }
    private func instant(_ seconds: Double) -> Instant { .zero + .milliseconds(Int64(seconds * 1000)) }

    private func request(_ name: String = "w", process: UInt32? = nil, limit: Int = 4) throws -> LeaseRequest {
        var request = LeaseRequest(worker: try Self.name(name), taskTypes: ["a"], limit: limit, heldLeases: [])
        request.info.process = process
        return request
    }

    private func snapshot(at seconds: Double) throws -> WorkerSnapshot {
        try #require(presence.snapshots(at: instant(seconds)).first)
    }

    @Test func workerIsSilentShortlyAfterItsConnectionCloses() throws {
        let requestID = presence.recordRequest(try request(), at: instant(0))
        #expect(try snapshot(at: 19).pollingFor == .seconds(19))
        #expect(try !snapshot(at: 19).isUnresponsive, "the worker's request is pending")
        presence.recordResponse(requestID, isDisconnected: true, at: instant(20))
        #expect(try !snapshot(at: 24).isUnresponsive, "the worker may be about to poll again")
        #expect(try snapshot(at: 26).isUnresponsive)
        #expect(try snapshot(at: 29).sinceLastContact == .seconds(9))
        #expect(presence.snapshots(at: instant(621)).isEmpty)
    }

    @Test func workerThatShutsDownIsRemovedImmediately() throws {
        presence.recordResponse(
            presence.recordRequest(try request(), at: instant(0)), isDisconnected: false, at: instant(1))
        let last = presence.recordRequest(try request(limit: 0), at: instant(2))
        presence.recordResponse(last, isDisconnected: false, at: instant(2))
        #expect(presence.snapshots(at: instant(2)).isEmpty)

        var endOfPoll = try request(limit: 0)
        endOfPoll.heldLeases = nil
        _ = presence.recordRequest(endOfPoll, at: instant(3))
        #expect(presence.snapshots(at: instant(3)).isEmpty, "a delayed request does not register the worker again")
    }

    @Test func stoppingWorkerKeepsItsSlotCount() throws {
        _ = presence.recordRequest(try request(limit: 4), at: instant(0))
        var stopping = try request(limit: 0)
        stopping.heldLeases = nil
        _ = presence.recordRequest(stopping, at: instant(1))
        #expect(try snapshot(at: 1).isStopping)
        #expect(try snapshot(at: 1).limit == 4)
    }

    /// A restarted worker also has a new process ID, but then the old ID never reappears.
    @Test func nameIsSharedIfProcessIDsAlternate() throws {
        _ = presence.recordRequest(try request(process: 1), at: instant(0))
        _ = presence.recordRequest(try request(process: 2), at: instant(1))
        _ = presence.recordRequest(try request(process: 2), at: instant(2))
        #expect(try !snapshot(at: 2).isNameShared)
        _ = presence.recordRequest(try request(process: 1), at: instant(3))
        #expect(try snapshot(at: 3).isNameShared)
        #expect(
            WorkerWarnings.sharedNameWarnings(for: [try snapshot(at: 3)]).first?.contains("use the same name (w)")
                == true)
        _ = presence.recordRequest(try request(process: 1), at: instant(4))
        #expect(try !snapshot(at: 120).isNameShared, "the other worker has not been seen recently")
    }

    @Test func nameIsSharedIfLongPollsKeepReplacingEachOther() throws {
        func sendOverlappingRequests(_ count: Int, isLost: Bool, from start: Double) throws {
            var last = presence.recordRequest(try request(), at: instant(start))
            for index in 1...count {
                let next = presence.recordRequest(try request(), at: instant(start + Double(index) / 100))
                presence.recordResponse(last, isDisconnected: isLost, at: instant(start + Double(index) / 100))
                last = next
            }
        }
        try sendOverlappingRequests(100, isLost: true, from: 0)
        #expect(try !snapshot(at: 1).isNameShared, "one process cancels its requests and polls again")
        try sendOverlappingRequests(100, isLost: false, from: 20)
        #expect(try snapshot(at: 21).isNameShared)
    }

    @Test func stuckSlotsAreReportedUntilTheWorkerIsGone() throws {
        var stuckWorker = WorkerSnapshot(name: try Self.name("pdf"), taskTypes: ["a"], limit: 4)
        stuckWorker.info = WorkerInfo(host: "web-3", slots: 8, stuck: 2)
        let warning = try #require(WorkerWarnings.stuckHandlerWarnings(for: [stuckWorker]).first)
        #expect(warning.contains("2 of 8 slots on pdf (web-3)"))
        stuckWorker.sinceLastContact = .seconds(60)
        #expect(WorkerWarnings.stuckHandlerWarnings(for: [stuckWorker]) == [])
    }
}
