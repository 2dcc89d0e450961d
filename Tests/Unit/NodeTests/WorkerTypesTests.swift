import ApusPrimitives
import ApusService
import ApusWire
import Testing

@testable import ApusNodeCore

@Suite struct WorkerTypesTests {
    private static let age = Duration.seconds(3600)

    private static func time(_ seconds: Int64) -> Timestamp { Timestamp(milliseconds: seconds * 1000) }

    @Test func servedTypeIsKnownUntilDeleted() {
        var types = WorkerTypes()
        func serve(_ names: [String], at seconds: Int64) -> [String] {
            types.markServed(names, at: Self.time(seconds), renewingAfter: Self.age).added.map(\.name)
        }
        #expect(serve(["b", "a", "a"], at: 1) == ["a", "b"])
        #expect(serve(["a"], at: 2).isEmpty)
        #expect(
            types.deleteType(named: "a", at: Self.time(0)) != nil
                && types.deleteType(named: "a", at: Self.time(3)) == nil)
        #expect(types.served == ["b"])
        // Serving a deleted type restores it even if this node's clock is behind.
        #expect(serve(["a"], at: 0) == ["a"])
        #expect(types.served == ["a", "b"])
        // A type that is still served is announced again periodically.
        #expect(serve(["a"], at: 4000) == ["a"])
    }

    /// Two nodes that exchange all their entries must converge regardless of the order.
    @Test func mergeKeepsTheLatestEntry() {
        var (one, other) = (WorkerTypes(), WorkerTypes())
        _ = one.markServed(["a", "b"], at: Self.time(1), renewingAfter: Self.age)
        _ = other.mergeReturningChanges(one.all)
        _ = other.deleteType(named: "a", at: Self.time(2))
        _ = one.markServed(["c"], at: Self.time(3), renewingAfter: Self.age)
        let (mine, theirs) = (one.all, other.all)
        #expect(
            one.mergeReturningChanges(theirs).map(\.name) == ["a"]
                && other.mergeReturningChanges(mine).map(\.name) == ["c"])
        #expect(one == other && one.served == ["b", "c"])
        #expect(one.mergeReturningChanges(other.all).isEmpty)
    }

    @Test func declaredTypeIsAcceptedBeforeAWorkerServesIt() throws {
        var types = WorkerTypes()
        _ = types.markServed(["a"], at: Self.time(1), renewingAfter: Self.age)
        #expect(types.declareTypes(["a", "b"], at: Self.time(2)).added.map(\.name) == ["b"])
        #expect(
            types.served == ["a", "b"] && types.declarationTime(ofType: "b") == Self.time(2)
                && types.declarationTime(ofType: "a") == nil)
        #expect(types.declareTypes(["b"], at: Self.time(9)).added.isEmpty, "the type was declared initially")
        #expect(WorkerTypes(fileBytes: types.fileBytes) == types)
        // The entries also round-trip through the inter-node codec.
        let codec = Codec<[WorkerTypes.Entry]>.servedTypes
        let frame = codec.encode(.workerTypes, types.all, at: .zero)
        #expect(try codec.decode(frame, at: .zero) == types.all)
        #expect(types.markServed(["b"], at: Self.time(2), renewingAfter: Self.age).added.map(\.name) == ["b"])
        #expect(types.declarationTime(ofType: "b") == nil && types.served == ["a", "b"])
    }

    /// A worker whose new type is rejected must keep serving its existing types.
    @Test func typesOverTheLimitAreRejectedAndKnownOnesStillServed() {
        var types = WorkerTypes()
        func serve(_ names: [String], at seconds: Int64) -> [String] {
            types.markServed(names, at: Self.time(seconds), renewingAfter: Self.age).refused
        }
        #expect(serve((1..<Limits.workerTypes).map { "t\($0)" }, at: 1).isEmpty)
        #expect(serve(["x", "t1", "y"], at: 2) == ["y"] && types.served.contains("x"))
        #expect(serve(["t1"], at: 2).isEmpty && types.rejectedCount == 1)
        _ = types.deleteType(named: "t5", at: Self.time(3))
        #expect(serve(["y"], at: 4).isEmpty)
    }

    @Test func newTypesAreAddedEvenWithoutRenewal() {
        var types = WorkerTypes(fileBytes: Array("served 1000 a\ndeclared 1000 b\n".utf8))
        let updates = types.markServed(["a", "b", "c"], at: Self.time(9000), renewingAfter: nil).added
        #expect(updates.map(\.name).sorted() == ["b", "c"] && types.entries["a"]?.at == Self.time(1))
    }

    @Test func unservedTypeBecomesIdle() {
        var types = WorkerTypes()
        _ = types.markServed(["a", "b", "c"], at: Self.time(0), renewingAfter: Self.age)
        _ = types.markServed(["a"], at: Self.time(5000), renewingAfter: Self.age)
        _ = types.deleteType(named: "c", at: Self.time(1))
        #expect(types.typesIdle(longerThan: .seconds(6000), at: Self.time(6000)).isEmpty)
        #expect(types.typesIdle(longerThan: .seconds(6000), at: Self.time(6001)) == ["b"])
    }

    @Test func fileRoundTripsAndCorruptLinesAreSkipped() {
        var types = WorkerTypes()
        _ = types.markServed(["a b", "é", "x"], at: Self.time(1), renewingAfter: Self.age)
        _ = types.deleteType(named: "x", at: Self.time(2))
        #expect(WorkerTypes(fileBytes: types.fileBytes) == types)
        let damaged = Array("served x a\n\nserved 5\nno 5 b\nserved 1000 ok\n".utf8) + [0x73, 0xFF, 0x0A]
        #expect(WorkerTypes(fileBytes: damaged).served == ["ok"])
    }

    /// Such timestamps could come from a corrupt file or from a peer.
    @Test(arguments: [Int64.min, -1, 253_402_300_800_000, .max]) func outOfRangeTimestampsAreRejected(time: Int64)
        throws
    {
        var types = WorkerTypes(fileBytes: Array("served \(time) t\nserved 5 u\n".utf8))
        #expect(types.served == ["u"])
        #expect(
            types.markServed(["t"], at: Self.time(1), renewingAfter: Self.age).added.count == 1
                && types.deleteType(named: "t", at: Self.time(1)) != nil)
        var writer = ByteWriter()
        let entry = WorkerTypes.Entry(name: "t", at: Timestamp(milliseconds: time), isDeleted: false)
        Codec<[WorkerTypes.Entry]>.servedTypes.write(&writer, [entry])
        var reader = ByteReader(writer.bytes)
        #expect(throws: WireError.self) { try Codec<[WorkerTypes.Entry]>.servedTypes.read(&reader) }
    }
}
