! What Fortran programs do to files: habits DIR STEPS PAUSE.
! What is there at the end depends on STEPS alone.
program habits
  implicit none
  character(len=4096) :: dir
  character(len=32) :: word
  integer :: steps, step, at, line
  real :: pause
  real(8) :: cell
  logical :: there

  call get_command_argument(1, dir)
  call get_command_argument(2, word); read (word, *) steps
  call get_command_argument(3, word); read (word, *) pause
  call chdir(trim(dir))

  open (10, file='direct', access='direct', recl=8, form='unformatted', status='new')
  do at = 1, 64
     write (10, rec=at) 0d0
  end do
  open (11, file='sequential', form='formatted', status='new')
  do step = 1, steps
     at = mod(step*7, 64) + 1
     read (10, rec=at) cell
     write (10, rec=at) cell + step
     flush (10)
     write (11, '(a,i6)') 'step ', step
     flush (11)
     ! A history that is opened for each line, and goes on at its end.
     inquire (file='history.f', exist=there)
     if (there) then
        open (12, file='history.f', status='old', position='append')
     else
        open (12, file='history.f', status='new')
     end if
     write (12, '(i6)') step
     close (12)
     call execute_command_line('sleep '//trim(word))
  end do
  close (10)
  rewind (11)
  do step = 1, steps
     read (11, '(5x,i6)') line
     if (line /= step) stop 1
  end do
  print '(a,i0,a)', 'fortran: ', steps, ' steps'
end program habits
