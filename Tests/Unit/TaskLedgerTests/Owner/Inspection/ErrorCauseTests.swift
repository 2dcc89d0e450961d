import ApusMutator
import ApusPrimitives
import ApusTaskLedger
import Testing

/// Tests parsing the cause, source location and stack trace from the error messages that workers report.
@Suite struct ErrorCauseTests {
    private func parseCause(_ message: String, type: String = "PaymentError") -> ErrorCause {
        ErrorCause(of: TaskFailure(type: type, message: message, isRetryable: true))
    }

    private static let apusFormat = "card expired\n  at shop/pay.py:88 in charge, shop 42\n\n" + traceback

    /// A traceback as release 1.0 of the Python library sends it, including the library's own frame.
    private static let traceback = """
        Traceback (most recent call last):
          File "/srv/app/apus.py", line 512, in _run
            result = handler(payload)
                     ^^^^^^^^^^^^^^^^
          File "/srv/app/shop/tasks.py", line 12, in pay
            charge(order)
          File "/srv/app/shop/pay.py", line 88, in charge
            bank.call(card)
          File "/srv/venv/lib/python3.11/site-packages/bank/api.py", line 301, in call
            raise PaymentError(reason)
        bank.errors.PaymentError: card expired

        """

    private static let javaScriptStack = """
        TypeError: Cannot read properties of undefined (reading 'card')
            at call (/app/node_modules/bank/index.js:4:9)
            at charge (file:///app/shop/pay.mjs:88:11)
            at process.processTicksAndRejections (node:internal/process/task_queues:95:5)
        """

    private static let exceptionGroup = """
          + Exception Group Traceback (most recent call last):
          |   File "/srv/app/shop/tasks.py", line 20, in pay_all
          |     async with asyncio.TaskGroup() as group:
          | ExceptionGroup: unhandled errors in a TaskGroup (1 sub-exception)
          +-+---------------- 1 ----------------
            | Traceback (most recent call last):
            |   File "/srv/app/shop/pay.py", line 88, in charge
            |     raise PaymentError("card expired")
            | PaymentError: card expired
            +------------------------------------

        """

    // MARK: Format of the Apus client libraries

    @Test(arguments: ["\n", "\r\n"]) func apusFormatYieldsCauseLocationVersionAndTrace(newline: String) {
        let cause = parseCause(Self.apusFormat.replacing("\n", with: newline))
        #expect(cause.cause == "card expired" && cause.version == "shop 42" && cause.trace == Self.traceback)
        #expect(cause.location?.text == "shop/pay.py:88 in charge")
    }

    @Test func apusFormatRequiresOnlyALocation() {
        for text in ["\n  at tasks.py:5 in <lambda>\n\n", "  at tasks.py:5 in <lambda>"] {
            let cause = parseCause(text)
            #expect(cause.cause == "" && cause.version == nil && cause.trace == nil)
            #expect(cause.location?.text == "tasks.py:5 in <lambda>")
        }
    }

    @Test func causeKeepsItsChainedErrorAndVersionKeepsItsCommas() {
        let cause = parseCause("card expired [KeyError: 'until']\n  at pay.py:1 in f, shop 42, built in May")
        #expect(cause.cause == "card expired [KeyError: 'until']" && cause.version == "shop 42, built in May")
    }

    @Test(arguments: ["  at noon in Bern", "  at a.py:x in f", "  at a.py:4294967296 in f", "  at a.py:1 in "])
    func malformedLocationLineIsTreatedAsTrace(line: String) {
        let cause = parseCause("too late\n" + line)
        #expect(cause.cause == "too late" && cause.location == nil && cause.trace == line)
    }

    @Test func locationPathMayContainSpacesAndTheWordIn() {
        #expect(parseCause("no\n  at sign in form/pay.py:88 in charge").location?.file == "sign in form/pay.py")
    }

    // MARK: Python tracebacks

    @Test func pythonTracebackYieldsItsLastLineAndLastApplicationFrame() {
        let cause = parseCause(Self.traceback)
        #expect(cause.cause == "card expired" && cause.version == nil && cause.trace == Self.traceback)
        #expect(cause.location?.text == "shop/pay.py:88 in charge")
        #expect(
            cause.errorGroupID(forTaskType: "pay") == parseCause(Self.apusFormat).errorGroupID(forTaskType: "pay"),
            "a newer library version creates no new group"
        )
        let installed = parseCause(Self.traceback.replacing("/srv/app/", with: "/srv/venv/site-packages/"))
        #expect(installed.location?.text == "bank/api.py:301 in call")
    }

    /// Nodes of release 1.0 keep only the end of a long message, so the text may start at any byte.
    @Test func tracebackWithATruncatedStartIsStillParsed() throws {
        let kept = try #require(Self.traceback.firstRange(of: "\n  File \"/srv/app/shop/pay.py\"")).lowerBound
        for limit in Self.traceback[kept...].utf8.count + 4..<Self.traceback.utf8.count {
            let cause = parseCause(Self.traceback.truncatedSuffix(maxBytes: limit))
            #expect(cause.cause == "card expired" && cause.location?.line == 88, "\(limit)")
        }
    }

    @Test func lastExceptionInAChainIsTheCause() {
        let first = """
            Traceback (most recent call last):
              File "/srv/app/shop/cards.py", line 3, in find
            KeyError: 'until'

            The above exception was the direct cause of the following exception:


            """
        let cause = parseCause(first + Self.traceback)
        #expect(cause.cause == "card expired" && cause.location?.function == "charge")
    }

    @Test func emptyAndMultilineExceptionMessagesAreParsed() {
        #expect(parseCause(Self.traceback.replacing(": card expired", with: "")).cause == "")
        #expect(parseCause(Self.traceback + "  since May\nask the customer\n").cause == "card expired")
    }

    @Test func exceptionGroupYieldsTheCauseOfASubException() {
        let cause = parseCause(Self.exceptionGroup, type: "ExceptionGroup")
        #expect(cause.trace?.contains("unhandled errors") == true)
        #expect(cause.cause == "PaymentError: card expired" && cause.location?.line == 88)
    }

    @Test func syntaxErrorIsLocatedAtTheFrameThatCompiledTheCode() {
        let text = """
            Traceback (most recent call last):
              File "/srv/app/shop/rules.py", line 7, in check
                eval(rule)
              File "<string>", line 1
                1 +
                   ^
            SyntaxError: invalid syntax
            """
        #expect(parseCause(text, type: "SyntaxError").cause == "invalid syntax")
        #expect(parseCause(text, type: "SyntaxError").location?.text == "shop/rules.py:7 in check")
    }

    // MARK: Other formats

    @Test func javaScriptStackYieldsItsFirstLineAsTheCause() {
        let cause = parseCause(Self.javaScriptStack, type: "TypeError")
        #expect(cause.cause == "Cannot read properties of undefined (reading 'card')")
        #expect(cause.location?.text == "shop/pay.mjs:88 in charge" && cause.trace?.hasPrefix("    at call") == true)
        #expect(
            parseCause("Error\n    at /app/index.js:3:1", type: "Error").location?.text
                == "app/index.js:3 in <anonymous>")
    }

    @Test(
        arguments: [
            ("", "", nil), ("\n\n", "", nil), ("no way", "no way", nil), ("\nno way\n\nat all", "no way", "at all"),
            ("PaymentError: no", "no", nil), ("PaymentError was it", "PaymentError was it", nil),
            ("OtherPaymentError: no", "OtherPaymentError: no", nil),
        ] as [(String, String, String?)])
    func firstLineOfUnrecognizedTextIsTheCause(text: String, cause: String, trace: String?) {
        #expect(parseCause(text).cause == cause && parseCause(text).trace == trace && parseCause(text).location == nil)
    }

    @Test func causeLocationAndVersionAreTruncatedToTheirLimits() {
        for extra in 0...1 {
            let line = String(repeating: "c", count: Limits.causeBytes + extra)
            let part = String(repeating: "p", count: Limits.errorLocationBytes + extra)
            let cause = parseCause("\(line)\n  at \(part):1 in \(part), \(part)")
            #expect(cause.cause.utf8.count == Limits.causeBytes && (cause.cause == line) == (extra == 0))
            for kept in [cause.location?.file, cause.location?.function, cause.version] {
                #expect(kept?.utf8.count == Limits.errorLocationBytes && (kept == part) == (extra == 0))
            }
        }
    }

    // MARK: Error groups

    @Test func sameErrorKeepsItsGroupIDAcrossDeployments() {
        func groupID(_ text: String, _ type: String = "E", of taskType: String = "pay") -> ErrorGroupID {
            parseCause(text, type: type).errorGroupID(forTaskType: taskType)
        }
        let text = "no order 17\n  at shop/pay.py:88 in charge, shop 42"
        #expect(groupID(text) == groupID("no order 4711\n  at /other/shop/pay.py:91 in charge, shop 43"))
        let others = [
            groupID(text), groupID(text, "F"), groupID(text, of: "refund"),
            groupID("no card\n  at shop/pay.py:88 in charge"),
            groupID("no order 17\n  at shop/pay.py:88 in refund"),
            groupID("no order 17\n  at bank/pay.py:88 in charge"),
            groupID("\n  at shop/pay.py:88 in charge"), groupID("\n  at shop/pay.py:88 in refund"),
        ]
        #expect(Set(others).count == others.count)
        #expect(others.allSatisfy { ErrorGroupID($0.description) == $0 })
        #expect(ErrorGroupID(rawValue: 10).description == "0000000a")
        for wrong in ["", "0000000", "000000000", "+000000a", "0000000g"] { #expect(ErrorGroupID(wrong) == nil) }
    }

    @Test func fuzzedMessagesYieldSingleLineFieldsWithinLimits() async {
        var mutator = Mutator(
            texts: [Self.apusFormat, Self.traceback, Self.javaScriptStack, Self.exceptionGroup, "PaymentError: no"],
            words: ["\n", "  at ", "    at ", " in ", ", ", ":", "  File \"", "\", line ", ", in ", " (", "... "])
        let withLocationCount = await mutator.runTexts(2000) { text in
            let cause = parseCause(text)
            #expect(cause.cause.utf8.count <= Limits.causeBytes && !cause.cause.utf8.contains(10), "\(text)")
            for part in [cause.location?.file, cause.location?.function, cause.version].compactMap(\.self) {
                #expect(part.utf8.count <= Limits.errorLocationBytes && !part.utf8.contains(10), "\(text)")
            }
            #expect(ErrorGroupID(cause.errorGroupID(forTaskType: "pay").description) != nil)
            return cause.location != nil
        }
        #expect(withLocationCount > 0 && withLocationCount < Mutator.rounds(2000))
    }
}
