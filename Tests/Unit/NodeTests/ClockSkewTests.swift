import ApusPrimitives
import Testing

@testable import ApusNodeCore

@Suite struct ClockSkewTests {
    private static func name(_ text: String) throws -> NodeName { try #require(NodeName(text)) }

    /// Each case lists how many seconds the other nodes' clocks are ahead of node "m", and the warning expected from
    /// "m".
    @Test(
        arguments: [
            ([("a", 0)], nil), ([("a", 600)], nil), ([("z", 600)], "the clocks of m and z differ by 600s"),
            ([("a", -600), ("z", -600)], "the clock of m is 600s ahead of most other nodes"),
            ([("a", 30), ("b", 31), ("z", 0)], "the clock of m is 31s behind most other nodes"),
            ([("a", 0), ("z", 600)], nil), ([("a", 1), ("z", 1)], nil),
        ] as [([(String, Int64)], String?)])
    func nodeWithSkewedClockReportsAWarning(others: [(String, Int64)], expectedWarning: String?) throws {
        var clocks = ClockSkew()
        let mine = Timestamp(milliseconds: 1_800_000_000_000)
        let voters = try others.map { try Self.name($0.0) }
        for (name, seconds) in others {
            let theirs = Timestamp(milliseconds: mine.milliseconds + seconds * 1000)
            clocks.recordSample(
                peerTime: theirs, from: try Self.name(name), localTime: mine, roundTrip: .zero, voters: voters)
        }
        let warning = clocks.skewWarning(forLocalNode: try Self.name("m"))
        #expect(warning?.prefix { $0 != "," } == expectedWarning.map { $0[...] })
    }

    @Test func networkDelayIsNotCountedAsSkew() throws {
        var clocks = ClockSkew()
        let late = Timestamp(milliseconds: 1_000_000 - 3000)
        let name = try Self.name("z")
        clocks.recordSample(
            peerTime: late, from: name, localTime: Timestamp(milliseconds: 1_000_000), roundTrip: .seconds(6),
            voters: [name])
        #expect(clocks.ownSkew == nil)
    }
}
