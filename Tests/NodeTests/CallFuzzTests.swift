import ApusMutator
import ApusPeers
import ApusPrimitives
import ApusWire
import Testing

@testable import ApusNodeCore

/// Fuzzes the request and reply codec of every inter-node message. Any input that decodes must round-trip.
@Suite struct CallFuzzTests {
    /// Finds valid message bodies without knowing their layout: a random byte is kept if the codec then reports only
    /// truncation.
    private func validBodies<Value>(of codec: Codec<Value>) -> [[UInt8]] {
        var random = Mutator([[]])
        let likely: [UInt8] = [0, 0, 0, 0, 1, 1, 1, 1, 2, 3, 4, 5, 0x61]
        var found: [[UInt8]] = []
        var bytes: [UInt8] = []
        for _ in 0..<1500 where found.count < 8 {
            do throws(WireError) {
                _ = try codec.decode(Frame(1, bytes), at: .zero)
                found.append(bytes)
                bytes = []
            } catch {
                if error != .truncated { bytes.removeLast(min(bytes.count, max(1, random.randomInt(below: 4)))) }
                bytes.append(likely[random.randomInt(below: likely.count)])
            }
        }
        return found
    }

    private func countAcceptedInputs<Value>(by codec: Codec<Value>, _ tag: MessageTag) async -> Int {
        func reencoded(_ bytes: [UInt8]) -> [UInt8]? {
            (try? codec.decode(Frame(tag.rawValue, bytes), at: .zero)).map { codec.encode(tag, $0, at: .zero).body }
        }
        var mutator = Mutator(validBodies(of: codec) + [[]])
        return await mutator.run(100) { bytes in
            guard let again = reencoded(bytes) else { return false }
            #expect(reencoded(again) == again, "\(tag), \(Value.self): \(bytes)")
            return true
        }
    }

    @Test func acceptedMessagesRoundTrip() async {
        var counts: [Int] = []
        func fuzz<Request, Reply>(_ call: Call<Request, Reply>) async -> MessageTag {
            counts += await [
                countAcceptedInputs(by: call.request, call.tag), countAcceptedInputs(by: call.reply, call.tag),
            ]
            return call.tag
        }
        let tags: [MessageTag] = await [
            fuzz(.appendEntries), fuzz(.copyLedger), fuzz(.offerEntries), fuzz(.replicaPositions), fuzz(.transferKeys),
            fuzz(.lookup), fuzz(.list),
            fuzz(.deadLetterGroups), fuzz(.errors), fuzz(.retryCounts), fuzz(.inspect), fuzz(.cancel), fuzz(.cancelAll),
            fuzz(.changeTask),
            fuzz(.changeDeadLetters), fuzz(.forward),
            fuzz(.submitKeyed), fuzz(.extendWorkflow), fuzz(.workflow), fuzz(.parentStates), fuzz(.parentsFinished),
            fuzz(.grant),
            fuzz(.workflowProgress), fuzz(.groupedSteps), fuzz(.pagedParents),
            fuzz(.confirmGrants), fuzz(.requestCredits), fuzz(.steal), fuzz(.attemptsStarted), fuzz(.reportOutcomes),
            fuzz(.outcomesCommitted), fuzz(.outcomesReceived),
            fuzz(.capabilities), fuzz(.stopAttempts), fuzz(.suspects), fuzz(.acquireLeases), fuzz(.workerOutcomes),
            fuzz(.reportProgress), fuzz(.workerDemand),
            fuzz(.wakeWorkers), fuzz(.workerTypes), fuzz(.storeResult), fuzz(.readResult), fuzz(.scrubResult),
            fuzz(.resultNeeds), fuzz(.reportBadReplica),
            fuzz(.export), fuzz(.recognize), fuzz(.restore),
            fuzz(.historySegments), fuzz(.historySegmentPart), fuzz(.historySums), fuzz(.archivedTasks),
            fuzz(.hiddenRuns),
            fuzz(.status), fuzz(.adminRequest), fuzz(.schedules), fuzz(.pushPull), fuzz(.permit), fuzz(.awaitView),
            fuzz(.evidence), fuzz(.view), fuzz(.liveStats), fuzz(.samples), fuzz(.relay), fuzz(.repairStatus),
            fuzz(.unauthenticatedHosts),
            fuzz(.keys), fuzz(.stalledKeys),
        ]
        #expect(Set(tags) == Set(MessageTag.allCases), "add a `fuzz` call above for the new message")
        #expect(counts.count { $0 > 0 } > counts.count / 2, "\(counts)")
    }
}
