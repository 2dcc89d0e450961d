import ApusPrimitives
import ApusService
import Testing

/// Tests which rejection a client receives when several nodes reject a submission for different reasons.
@Suite struct SubmissionRejectionTests {
    private static let diskOfNode2 = FullDisk(node: Samples.node(2), directory: "/b")
    private static let diskOfNode1 = FullDisk(node: Samples.node(1), directory: "/a")

    @Test(arguments: [
        (
            SubmissionRejection.diskFull([diskOfNode2]), SubmissionRejection.diskFull([diskOfNode1]),
            SubmissionRejection.diskFull([diskOfNode1, diskOfNode2])
        ),
        (.diskFull([diskOfNode2]), .full(retryAfter: 1), .full(retryAfter: 1)),
        (.full(retryAfter: 1), .diskFull([diskOfNode1]), .full(retryAfter: 1)),
        (.full(retryAfter: 1), .full(retryAfter: 2), .full(retryAfter: 1)),
        (.unavailable("it drains"), .diskFull([diskOfNode1]), .diskFull([diskOfNode1])),
        (.unavailable("it drains"), .full(retryAfter: 1), .full(retryAfter: 1)),
        (.unconfirmed(Samples.id), .full(retryAfter: 1), .unconfirmed(Samples.id)),
    ])
    func combinedRejectionPrefersTheShortestLivedCause(
        first: SubmissionRejection, second: SubmissionRejection, expected: SubmissionRejection
    ) {
        #expect(first.combined(with: second) == expected)
    }
}
