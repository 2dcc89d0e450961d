import ApusPrimitives
import Testing

@testable import ApusSQS

@Suite struct QueueNameTests {
    @Test(arguments: ["celery", "orders.fifo", String(repeating: "a", count: 59)])
    func validApusNameIsKept(name: String) { #expect(SQSQueue.apusName(for: name) == name) }

    @Test func otherNamesBecomeDistinctValidNames() {
        let long = String(repeating: "a", count: 79)
        let names = ["orders", "Orders", "ORDERS", "Orders.fifo", "_", "-", "-a", long + "b", long + "c"].map(
            SQSQueue.apusName)
        #expect(Set(names).count == names.count)
        #expect(names.allSatisfy { NodeName.isValid($0) && NodeName.isValid("sqs." + $0) })
    }
}
