import ApusEventLoop
import ApusPeers
import ApusPrimitives
import ApusSecurity
import Testing

/// The tests of links once more, on a `SecureNetwork`. One at a time, so that they take no time from the others.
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
        Case("requestIsAnswered") { try await LinkTests().requestIsAnswered() },
        Case("eachOfTwoNodesAsksTheOther") { try await LinkTests().eachOfTwoNodesAsksTheOther() },
        Case("requestsWaitForTheFirstDial") { try await LinkTests().requestsWaitForTheFirstDial() },
        Case("manyRequestsInFlightGetTheirOwnAnswers") {
            try await LinkTests().manyRequestsInFlightGetTheirOwnAnswers()
        },
        Case("requestsAndMessagesArriveInOrder") { try await LinkTests().requestsAndMessagesArriveInOrder() },
        Case("onlyTheFirstAnswerCounts") { try await LinkTests().onlyTheFirstAnswerCounts() },
        Case("lateAnswerIsCountedAndDropped") { try await LinkTests().lateAnswerIsCountedAndDropped() },
        Case("whatIsTooLongIsRefusedHere") { try await LinkTests().whatIsTooLongIsRefusedHere() },
        Case("onlyListedPeersAreSpokenTo") { try await LinkTests().onlyListedPeersAreSpokenTo() },
        Case("requestToNobodyFailsAtOnceBetweenDials") {
            try await LinkTests().requestToNobodyFailsAtOnceBetweenDials()
        },
        Case("aPeerIsAskedByItsAddress") { try await LinkTests().aPeerIsAskedByItsAddress() },
        Case("aNodeThatIsShutDownAnswersNobodyAndItself") {
            try await LinkTests().aNodeThatIsShutDownAnswersNobodyAndItself()
        },
        Case("withoutACommonVersionBothSidesSayWhy") {
            try await HandshakeTests().withoutACommonVersionBothSidesSayWhy()
        },
        Case("anotherClusterIsRefused") { try await HandshakeTests().anotherClusterIsRefused() },
        Case("anotherGenerationIsRefusedAndNamed") { try await HandshakeTests().anotherGenerationIsRefusedAndNamed() },
        Case("aNodeNeedNotBeToldToLeaveItselfOut") { try await HandshakeTests().aNodeNeedNotBeToldToLeaveItselfOut() },
        Case("aNewIdentityIsToldToEverybody") { try await HandshakeTests().aNewIdentityIsToldToEverybody() },
        Case("learningTheClusterKeepsTheLinks") { try await HandshakeTests().learningTheClusterKeepsTheLinks() },
        Case("learningAnotherClusterEndsTheLink") { try await HandshakeTests().learningAnotherClusterEndsTheLink() },
        Case("aNodeThatIsShutDownSaysGoodbye") { try await PeerLossTests().aNodeThatIsShutDownSaysGoodbye() },
        Case("anAnswerThatIsTooLongIsRefusedByName") {
            try await BackpressureTests().anAnswerThatIsTooLongIsRefusedByName()
        },
        Case("everyRequestCompletesOnce") {
            try await StressTests().everyRequestCompletesOnceWhateverTheLinksDo(seed: 1)
        },
    ]

    /// A raw socket has no key.
    static let withRawSockets: [Case] = [
        Case("whatWaitedTooLongForTheLinkIsNotSent") { try await LinkTests().whatWaitedTooLongForTheLinkIsNotSent() },
        Case("whatCameBeforeTheEndIsTaken") { try await LinkTests().whatCameBeforeTheEndIsTaken() },
        Case("aListenerThatDiesLastIsSeenThrough") { try await PeerLossTests().aListenerThatDiesLastIsSeenThrough() },
        Case("aGoodbyeIsNotACrash") { try await PeerLossTests().aGoodbyeIsNotACrash() },
        Case("aResetWithAListenerIsOnlyALostLink") { try await PeerLossTests().aResetWithAListenerIsOnlyALostLink() },
        Case("whatAPeerDoesNotTakeIsBounded") { try await BackpressureTests().whatAPeerDoesNotTakeIsBounded() },
        Case("whatIsQueuedIsReleasedWithTheLink") { try await BackpressureTests().whatIsQueuedIsReleasedWithTheLink() },
        Case("aPeerThatDoesNotTakeItsAnswersIsClosed") {
            try await BackpressureTests().aPeerThatDoesNotTakeItsAnswersIsClosed()
        },
    ]

    @Test(arguments: betweenNodes) func withAKey(_ test: Case) async throws {
        try await TestNetwork.$current.withValue(.secure(.random())) { try await test.run() }
    }

    @Test(arguments: betweenNodes + withRawSockets) func withoutAKey(_ test: Case) async throws {
        try await TestNetwork.$current.withValue(.secure(nil)) { try await test.run() }
    }

    /// A loop that ends closes its sockets without a word, as the kernel does for a killed process.
    @Test func aKilledProcessIsKnownToBeGone() async throws {
        try await TestNetwork.$current.withValue(.secure(.random())) {
            let a = try await TestNode.start("a") { $0.tuning.exitProofWindow = .seconds(60) }
            let b = try await TestNode.start("b")
            await a.link(to: b)
            await b.loop.shutdown()
            #expect(await a.recorder.sees(.linkDown(b.id, .lost)))
            #expect(await a.recorder.sees(.processGone(b.id)))
            await a.end()
        }
    }

    @Test func halfAHandshakeHasTheTimeOfAHello() async throws {
        try await TestNetwork.$current.withValue(.secure(.random())) {
            let target = try await TestNode.start("target") { $0.tuning.helloTimeout = .milliseconds(200) }
            let socket = try RawSocket.connect(to: target.address)
            try await socket.write([0x16, 3, 1, 1, 0, 1])
            let isRejected = await target.recorder.sees {
                $0.contains { if case .event(.rejected(_, .noHello)) = $0 { true } else { false } }
            }
            #expect(isRejected)
            #expect(try await socket.isEnded())
            await target.end()
        }
    }

    /// Versions that know no keys listen so.
    @Test func aNodeOnPlainTCPClosesADialWithAKey() async throws {
        let old = try await TestNode.start("old")
        let new = try await TestNetwork.$current.withValue(.secure(.random())) { try await TestNode.start("new") }
        let answer = await new.request(Frame(1, []), at: old.address)
        guard case .failure(.unreachable(.unreachable(let reason))) = answer else {
            return #expect(Bool(false), "\(answer)")
        }
        #expect(reason.contains("ECONNRESET"))
        await new.end()
        await old.end()
    }
}
