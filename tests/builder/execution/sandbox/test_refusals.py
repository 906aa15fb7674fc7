from builder.execution.sandbox.refusals import find_hidden_path


def test_a_standard_device_is_no_reason_to_leave_the_sandbox():
    text = "./configure --log=/dev/stdout --quiet /dev/null /dev/kvm"
    assert find_hidden_path(text, [], lambda _: True) == "/dev/kvm"
