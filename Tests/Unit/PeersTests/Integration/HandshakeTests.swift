import ApusPeers
import ApusPrimitives
import Testing

@Suite struct HandshakeTests {
    /// Makes `a` dial `b`, expecting the ID `peer`. Returns the negotiated version or the rejection, or nil on timeout.
    static func dialResult(_ a: TestNode, _ b: TestNode, as peer: NodeID) async -> Result<UInt16, HandshakeRejection>? {
        await a.setPeers([Peer(id: peer, address: b.address)])
        @Sendable func firstDialResult(_ recorded: [DelegateCall]) -> Result<UInt16, HandshakeRejection>? {
            for recorded in recorded {
                switch recorded {
                case .linkUp(peer, let version): return .success(version)
                case .event(.dialFailed(_, .refused(let rejection))): return .failure(rejection)
                default: continue
                }
            }
            return nil
        }
        _ = await a.recorder.waitFor { firstDialResult($0) != nil }
        return firstDialResult(a.recorder.calls)
    }

    @Test(arguments: [(1, 1, 1), (1, 2, 2), (2, 5, 3), (3, 3, 3)] as [(UInt16, UInt16, UInt16)])
    func highestCommonVersionIsNegotiated(lowest: UInt16, highest: UInt16, negotiated: UInt16) async throws {
        let range = try #require(VersionRange(lowest, highest))
        let ours = try #require(VersionRange(1, 3))
        try await withTwoNodes(.start("a") { $0.versions = range }, .start("b") { $0.versions = ours }) { a, b in
            #expect(await Self.dialResult(a, b, as: b.id) == .success(negotiated))
        }
    }

    @Test func versionMismatchIsReportedOnBothSides() async throws {
        let old = try #require(VersionRange(1, 2))
        let new = try #require(VersionRange(3, 4))
        try await withTwoNodes(.start("a") { $0.versions = old }, .start("b") { $0.versions = new }) { a, b in
            #expect(await Self.dialResult(a, b, as: b.id) == .failure(.versions(theirs: new)))
            let isReported = await b.recorder.waitFor {
                $0.contains {
                    if case .event(.rejected(_, .refused(.versions(theirs: old)))) = $0 { true } else { false }
                }
            }
            #expect(isReported)
            let isCounted = await eventually { await b.transport.counters().rejected > 0 }
            #expect(isCounted)
            let response = await a.request(Frame(1, []), at: b.address)
            #expect(response == .failure(.unreachable(.refused(.versions(theirs: new)))))
        }
    }

    @Test func anotherClusterIsRejected() async throws {
        let one = ClusterID(high: 0, low: 1)
        let two = ClusterID(high: 0, low: 2)
        try await withTwoNodes(.start("a") { $0.cluster = one }, .start("b") { $0.cluster = two }) { a, b in
            #expect(await Self.dialResult(a, b, as: b.id) == .failure(.cluster(two)))
        }
        try await withTwoNodes(.start("a"), .start("b") { $0.clusterName = "other" }) { a, b in
            #expect(await Self.dialResult(a, b, as: b.id) == .failure(.clusterName("other")))
        }
        try await withTwoNodes(.start("a"), .start("b") { $0.cluster = two }) { a, b in
            #expect(await Self.dialResult(a, b, as: b.id) == .success(Format.current))
        }
    }

    @Test func wrongGenerationIsRejectedWithActualID() async throws {
        try await withTwoNodes(.start("a"), .start("b", generation: 8)) { a, b in
            let expectedID = try nodeID("b", 7)
            #expect(await Self.dialResult(a, b, as: expectedID) == .failure(.wrongNode(actual: b.id)))
            let response = await a.request(Frame(1, []), to: expectedID)
            #expect(response == .failure(.unreachable(.refused(.wrongNode(actual: b.id)))))
            #expect(!b.recorder.calls.contains { if case .request = $0 { true } else { false } })
            await a.link(to: b)
        }
    }

    @Test func nodeIgnoresItselfInPeerList() async throws {
        try await withTwoNodes(.start("a"), .start("b")) { a, b in
            await a.setPeers([a.peer, b.peer])
            #expect(await a.recorder.waitFor(.linkUp(b.id, Format.current)))
            let response = await a.request(Frame(1, []), to: a.id)
            #expect(response == .failure(.unreachable(.closed)))
            #expect(await a.loop.run { !a.transport.send(Frame(1, []), to: a.id) })
        }
    }

    @Test func identityChangeReconnectsAllLinks() async throws {
        try await withTwoNodes(.start("a"), .start("b")) { a, b in
            await a.link(to: b)
            await b.link(to: a)
            let newID = try nodeID("a", 2)
            await a.loop.run { a.transport.setIdentity(newID, cluster: nil) }
            #expect(await b.recorder.waitFor(.event(.accepted(newID))))
            #expect(await b.recorder.waitFor(.linkDown(a.id, .goodbye)))
            #expect(await b.recorder.waitFor(.event(.dialFailed(a.peer, .refused(.wrongNode(actual: newID))))))
            #expect(!b.recorder.calls.contains(.processGone(a.id)))
            #expect(await a.recorder.waitFor { $0.count { isLinkUp($0, b.id) } == 2 })
            _ = await a.request(Frame(9, []), to: b.id)
            #expect(b.recorder.calls.contains(.request(Frame(9, []), newID)))
        }
    }

    @Test func learningSameClusterKeepsLinks() async throws {
        let cluster = ClusterID(high: 0, low: 1)
        try await withTwoNodes(.start("a"), .start("b") { $0.cluster = cluster }) { a, b in
            await a.link(to: b)
            await a.loop.run { a.transport.setIdentity(a.id, cluster: cluster) }
            #expect(await a.request(Frame(1, []), to: b.id) == .success(Frame(1, [])))
            #expect(a.recorder.calls.count { isLinkUp($0, b.id) } == 1)
        }
    }

    @Test func learningDifferentClusterClosesLinks() async throws {
        let cluster = ClusterID(high: 0, low: 1)
        let other = ClusterID(high: 0, low: 2)
        try await withTwoNodes(.start("a"), .start("b") { $0.cluster = cluster }) { a, b in
            await a.link(to: b)
            await b.link(to: a)
            await a.loop.run { a.transport.setIdentity(a.id, cluster: other) }
            #expect(await a.recorder.waitFor(.linkDown(b.id, .refused(.cluster(cluster)))))
            #expect(await b.recorder.waitFor(.linkDown(a.id, .goodbye)))
            #expect(await a.recorder.waitFor(.event(.dialFailed(b.peer, .refused(.cluster(cluster))))))
            let response = await a.request(Frame(1, []), at: b.address)
            #expect(response == .failure(.unreachable(.refused(.cluster(cluster)))))
        }
    }
}
