! The runtime finds the unit of a name by the file's device and inode number.
program units
  character(300) :: name
  integer :: step, unit
  call get_environment_variable('TMPDIR', name)
  name = trim(name)//'/integrals'
  open (17, file=name)
  do step = 1, 2
    call execute_command_line('gate '//achar(iachar('0') + step))
    inquire (file=name, number=unit)
    print *, unit
  end do
end program
