import ApusEventLoop
import ApusPeers
import ApusPrimitives
import ApusSecurity
import Testing

/// Repeats the link tests on a `SecureNetwork`. Serialized, so that they do not slow down other tests.
@Suite(.serialized) struct SecureLinkTests {
    struct Case: Sendable, CustomTestStringConvertible {
        let testDescription: String
        let run: @Sendable () async throws -> Void

        init(_ name: String, _ run: @escaping @Sendable () async throws -> Void) {
            testDescription = name
            self.run = run
        }
    }

    static let betweenNodes: [Case] = [
        Case("requestReceivesResponse") { try await LinkTests().requestReceivesResponse() },
        Case("requestsWorkInBothDirections") { try await LinkTests().requestsWorkInBothDirections() },
        Case("requestsWaitForFirstDial") { try await LinkTests().requestsWaitForFirstDial() },
        Case("concurrentRequestsReceiveMatchingResponses") {
            try await LinkTests().concurrentRequestsReceiveMatchingResponses()
        },
        Case("requestsAndMessagesArriveInOrder") { try await LinkTests().requestsAndMessagesArriveInOrder() },
        Case("onlyFirstResponseIsSent") { try await LinkTests().onlyFirstResponseIsSent() },
        Case("lateResponseIsCountedAndDropped") { try await LinkTests().lateResponseIsCountedAndDropped() },
        Case("oversizedFrameIsRejectedBySender") { try await LinkTests().oversizedFrameIsRejectedBySender() },
        Case("onlyListedPeersAreReachable") { try await LinkTests().onlyListedPeersAreReachable() },
        Case("requestToUnreachablePeerFailsImmediatelyBetweenDials") {
            try await LinkTests().requestToUnreachablePeerFailsImmediatelyBetweenDials()
        },
        Case("requestByAddressReturnsPeerIdentity") { try await LinkTests().requestByAddressReturnsPeerIdentity() },
        Case("shutdownFailsPendingAndNewRequests") {
            try await LinkTests().shutdownFailsPendingAndNewRequests()
        },
        Case("versionMismatchIsReportedOnBothSides") {
            try await HandshakeTests().versionMismatchIsReportedOnBothSides()
        },
        Case("anotherClusterIsRejected") { try await HandshakeTests().anotherClusterIsRejected() },
        Case("wrongGenerationIsRejectedWithActualID") {
            try await HandshakeTests().wrongGenerationIsRejectedWithActualID()
        },
        Case("nodeIgnoresItselfInPeerList") { try await HandshakeTests().nodeIgnoresItselfInPeerList() },
        Case("identityChangeReconnectsAllLinks") { try await HandshakeTests().identityChangeReconnectsAllLinks() },
        Case("learningSameClusterKeepsLinks") { try await HandshakeTests().learningSameClusterKeepsLinks() },
        Case("learningDifferentClusterClosesLinks") {
            try await HandshakeTests().learningDifferentClusterClosesLinks()
        },
        Case("shutdownSendsGoodbye") { try await PeerLossTests().shutdownSendsGoodbye() },
        Case("oversizedResponseBecomesRemoteError") {
            try await BackpressureTests().oversizedResponseBecomesRemoteError()
        },
        Case("everyRequestCompletesExactlyOnceDespiteLinkFailures") {
            try await StressTests().everyRequestCompletesExactlyOnceDespiteLinkFailures(seed: 1)
        },
    ]

    /// Tests that use a raw socket, which cannot authenticate with a key.
    static let withRawSockets: [Case] = [
        Case("requestThatExpiresBeforeLinkIsUpIsNotSent") {
            try await LinkTests().requestThatExpiresBeforeLinkIsUpIsNotSent()
        },
        Case("framesReceivedBeforeCloseAreDelivered") { try await LinkTests().framesReceivedBeforeCloseAreDelivered() },
        Case("exitIsDetectedWhenListenerClosesAfterLinks") {
            try await PeerLossTests().exitIsDetectedWhenListenerClosesAfterLinks()
        },
        Case("goodbyeIsNotReportedAsCrash") { try await PeerLossTests().goodbyeIsNotReportedAsCrash() },
        Case("resetWithLiveListenerOnlyLosesLink") { try await PeerLossTests().resetWithLiveListenerOnlyLosesLink() },
        Case("sendQueueToStalledPeerIsBounded") { try await BackpressureTests().sendQueueToStalledPeerIsBounded() },
        Case("queuedBytesAreReleasedWhenLinkCloses") {
            try await BackpressureTests().queuedBytesAreReleasedWhenLinkCloses()
        },
        Case("peerThatDoesNotReadResponsesIsDisconnected") {
            try await BackpressureTests().peerThatDoesNotReadResponsesIsDisconnected()
        },
    ]

    @Test(arguments: betweenNodes) func linkTestPassesWithKey(_ test: Case) async throws {
        try await TestNetwork.$current.withValue(.secure(.random())) { try await test.run() }
    }

    @Test(arguments: betweenNodes + withRawSockets) func linkTestPassesWithoutKey(_ test: Case) async throws {
        try await TestNetwork.$current.withValue(.secure(nil)) { try await test.run() }
    }

    /// Shutting down the loop closes its sockets without a goodbye, as the kernel does for a killed process.
    @Test func killedProcessIsReportedGone() async throws {
        try await TestNetwork.$current.withValue(.secure(.random())) {
            let a = try await TestNode.start("a")
            let b = try await TestNode.start("b")
            await a.link(to: b)
            await b.loop.shutdown()
            #expect(await a.recorder.waitFor(.linkDown(b.id, .lost)))
            #expect(await a.recorder.waitFor(.processGone(b.id)))
            await a.shutdown()
        }
    }

    @Test func incompleteHandshakeHitsHelloTimeout() async throws {
        try await TestNetwork.$current.withValue(.secure(.random())) {
            let target = try await TestNode.start("target") { $0.tuning.helloTimeout = .milliseconds(200) }
            let socket = try RawSocket.connect(to: target.address)
            try await socket.write([0x16, 3, 1, 1, 0, 1])
            let isRejected = await target.recorder.waitFor {
                $0.contains { if case .event(.rejected(_, .noHello)) = $0 { true } else { false } }
            }
            #expect(isRejected)
            #expect(try await socket.waitForPeerClose())
            await target.shutdown()
        }
    }

    /// Versions without support for cluster keys listen on plain TCP.
    @Test func plaintextNodeClosesEncryptedDial() async throws {
        let old = try await TestNode.start("old")
        let new = try await TestNetwork.$current.withValue(.secure(.random())) { try await TestNode.start("new") }
        let response = await new.request(Frame(1, []), at: old.address)
        guard case .failure(.unreachable(.unreachable(let reason))) = response else {
            return #expect(Bool(false), "\(response)")
        }
        #expect(reason.contains("ECONNRESET"))
        await new.shutdown()
        await old.shutdown()
    }
}
